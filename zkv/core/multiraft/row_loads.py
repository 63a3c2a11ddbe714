"""Lets work wait for rows that are not in memory, so that the event loop does not wait for the disk.

A load only fills the engine's caches, and returns no rows. The work reads its rows itself when it continues. So a late
or failed load costs time, and never changes a result.

Large entries also wait, once a turn has applied many of them. The shard that has waited longest gets one further step
in each turn.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.turn_state import LocalReplica
from zkv.core.raft.messages import Entry
from zkv.ids import ShardId

_ANY_KEYS: Final = 1 << 40
_KEY_BYTES_MIN: Final = 16  # an entry has about this many bytes, or more, for each row that it reads
_LOAD_KEYS: Final = 1_000  # no further entry joins a load with this many keys
_SMALL_BYTES: Final = 8 * 1024  # entries of less are applied even in a long turn
_STEP_BYTES: Final = 256 * 1024  # no further entry joins a step of this size
_UNAPPLIED_BYTES_MAX: Final = 32 * 1024 * 1024  # of one replica; beyond this, its oldest entries do not wait


class RowLoader(Protocol):
    """The part of a process that loads rows, and keeps each turn's time budget for reading."""

    def load(self, keys: list[bytes]) -> int:
        """Bring these rows into memory. Return 0 if that is done, or else a ticket for `next_finished`."""
        ...

    def admit_scan(self) -> int:
        """Return 0 if this turn has time for a scan, or else a ticket for `next_finished`."""
        ...

    def admit_entries(self, size: int) -> int:
        """Return 0 if this turn has time to apply entries of `size` bytes, or else a ticket for `next_finished`."""
        ...

    def next_finished(self) -> int:
        """Return a ticket whose work can continue now, or 0. Each comes once, and the process runs a turn for it."""
        ...

    def begin_scan(self) -> None:
        """Begin to measure the time of a scan."""
        ...

    def is_scan_late(self) -> bool:
        """Whether the scan has taken so long that it should end its page."""
        ...

    def end_scan(self) -> None:
        """Charge the scan's time to this turn."""
        ...


class RowLoads:
    """The loads in progress, and the work that waits for each. Without a `loader`, nothing waits.

    Work with at most `inline_keys` keys reads them without asking the loader, which keeps the usual case cheap. The
    loader lowers that number to 0 while turns use up their budget. `keys_read` returns the engine keys that an entry
    will probably read at the replica of a shard.
    """

    def __init__(self) -> None:
        self.loader: RowLoader | None = None
        self.inline_keys = _ANY_KEYS
        self.keys_read: Callable[[ShardId, Entry], list[bytes]] = lambda shard, entry: []
        self.waiting: dict[int, Callable[[], None]] = {}  # by ticket
        self._passed_over: dict[ShardId, None] = {}  # for which a turn had no time at all, the longest wait first
        self.has_backlog = False  # a turn has lacked the time for entries since the owner last cleared this
        self._favored: ShardId | None = None

    def run(self) -> None:
        """Continue the work whose rows are loaded.

        The shard that has waited longest for a turn's time gets one step, even if busier shards use that time first.
        """
        self._favored = next(iter(self._passed_over), None)
        if self._favored is not None:
            del self._passed_over[self._favored]
        while self.loader is not None and (ticket := self.loader.next_finished()):
            self.waiting.pop(ticket)()

    def may_delay[M: StateMachine](self, hosted: LocalReplica[M]) -> bool:
        """Whether the replica's unapplied entries read so many rows that they need `applicable_index`."""
        log = hosted.replica.log
        if log.bytes_after(log.applied) <= self.inline_keys * _KEY_BYTES_MIN:
            return False
        return len(self._next_keys(hosted, log.applied, log.last_index)[0]) > self.inline_keys

    def applicable_index[M: StateMachine](
        self, hosted: LocalReplica[M], activate: Callable[[LocalReplica[M]], object]
    ) -> int:
        """Return the index up to which the replica may apply its entries now, and load the rows of the next ones.

        `activate` is called when that load has ended. Its entries then wait for no other load. Large entries also wait
        for a turn with time left.
        """
        log = hosted.replica.log
        if self.loader is None or log.bytes_after(log.applied) <= self.inline_keys * _KEY_BYTES_MIN:
            return log.committed
        index, until = log.applied, min(log.committed, log.persisted)
        while index < until and not hosted.is_loading:
            last = index + 1
            while last < until and log.bytes_between(index, last) < _STEP_BYTES:
                last += 1
            size = log.bytes_between(index, last)
            if hosted.shard == self._favored:
                self._favored = None
            elif size >= _SMALL_BYTES and (ticket := self.loader.admit_entries(size)):
                if index == log.applied:
                    self._passed_over[hosted.shard] = None
                self.has_backlog = True
                self._park(ticket, hosted, hosted.loaded_to, activate)
                break
            self._passed_over.pop(hosted.shard, None)
            if index < hosted.loaded_to:
                index = min(last, hosted.loaded_to)
                continue
            keys, last = self._next_keys(hosted, index, last)
            if len(keys) > self.inline_keys and (ticket := self.loader.load(keys)):
                self._park(ticket, hosted, last, activate)
            else:
                index = last
        while index < until and log.bytes_between(index, until) > _UNAPPLIED_BYTES_MAX:
            index += 1
        return index

    def _park[M: StateMachine](
        self, ticket: int, hosted: LocalReplica[M], loaded_to: int, activate: Callable[[LocalReplica[M]], object]
    ) -> None:
        hosted.is_loading = True
        self.waiting[ticket] = partial(_entries_loaded, hosted, loaded_to, activate)

    def _next_keys[M: StateMachine](self, hosted: LocalReplica[M], after: int, until: int) -> tuple[list[bytes], int]:
        """Return the keys for one load from the entries with after < index <= until, and the last index covered."""
        keys: list[bytes] = []
        for entry in hosted.replica.log.slice(after, until):
            keys += self.keys_read(hosted.shard, entry)
            if len(keys) >= _LOAD_KEYS:
                return keys, entry.index
        return keys, until


def _entries_loaded[M: StateMachine](
    hosted: LocalReplica[M], last: int, activate: Callable[[LocalReplica[M]], object]
) -> None:
    hosted.is_loading, hosted.loaded_to = False, last
    if not hosted.installing and not hosted.destroyed:
        activate(hosted)
