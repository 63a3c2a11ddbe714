"""The contract between `Replica` and its owner: what the owner must do, and what it must provide."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from zkv import limits
from zkv.core.raft.messages import Entry, HardState, Member, RaftMessage


class EntryId(NamedTuple):
    """Identifies an entry. (0, 0) is the position before the first entry."""

    index: int  # type: ignore[assignment]  # hides tuple.index, which no id needs
    term: int


BEGINNING = EntryId(0, 0)


class Rng(Protocol):
    """The only source of randomness in the core. `random.Random` fits."""

    def randrange(self, start: int, stop: int) -> int: ...


@dataclass(slots=True)
class Timing:
    """Timeouts and intervals of a replica, in milliseconds of the clock that `tick` passes in.

    The replicas of a process share one object. Only its last two fields change, by `ElectionTime` (rule 78).
    """

    heartbeat_ms: int = limits.HEARTBEAT_MS
    election_ms_min: int = limits.ELECTION_MS_MIN  # each voter refuses votes for at least this time after a reply
    lease_ms: int = limits.LEASE_MS  # counted from the send of a round that a majority answered
    hibernate_after_ms: int = limits.HIBERNATE_AFTER_MS  # hibernate after this time without requests; 0: never
    # a commit is announced within this time, even if no append carries it
    commit_notify_ms: int = limits.COMMIT_NOTIFY_MS
    thrifty_timeout_ms: int = limits.THRIFTY_TIMEOUT_MS  # uncommitted entries are sent to all voters after this time
    lease_reads: bool = True  # False: a round of heartbeats confirms each read, so no read relies on a clock
    election_ms: int = field(init=False)  # the election timeout is drawn from this time to twice this time
    promise_ms: int = field(init=False)  # see `AppendReply`

    @property
    def keepalive_ms(self) -> int:
        """Interval of keepalives between nodes with hibernating shards: one may be lost within an election timeout."""
        return self.election_ms_min * 5 // 12

    def __post_init__(self) -> None:
        self.election_ms, self.promise_ms = self.election_ms_min, 0
        if not 0 < self.heartbeat_ms * 2 <= self.lease_ms < self.election_ms_min:
            raise ValueError(f"heartbeat_ms * 2 <= lease_ms < election_ms_min does not hold: {self}")


class Ready:
    """What the owner must do now, in the order of the fields.

    Not a dataclass: mypyc does not compile those, and each replica creates one in each turn.
    """

    __slots__ = ("committed", "entries", "hard_state", "messages", "messages_after_flush", "rolled_back", "snapshots")

    def __init__(self) -> None:
        self.hard_state: HardState | None = None  # term and vote: persist them with the entries, in one flush
        self.entries: Sequence[Entry] = ()  # persist these; they replace all stored entries from [0].index on
        self.messages: list[tuple[Member, RaftMessage]] = []  # send at once (rule 7)
        self.messages_after_flush: list[tuple[Member, RaftMessage]] = []  # send after that flush (rule 7)
        self.committed: Sequence[Entry] = ()  # apply these, in order; each entry appears once
        self.rolled_back: dict[Member, int] = {}  # peers that lack entries up to this index, which they acknowledged
        self.snapshots: list[Member] = []  # peers that need entries before those in memory; once per need

    def __bool__(self) -> bool:
        return bool(
            self.hard_state
            or self.entries
            or self.messages
            or self.messages_after_flush
            or self.committed
            or self.snapshots
        )
