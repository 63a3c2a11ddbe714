"""What a leader knows of one peer's log, and whether it may send more entries (Raft 5.3; etcd raft: tracker)."""

from collections.abc import Iterable, Mapping
from enum import Enum

from zkv import limits
from zkv.core.raft.log import Log
from zkv.core.raft.membership import decode_membership, find
from zkv.core.raft.messages import AppendReply, Member
from zkv.ids import ReplicaId


class Phase(Enum):
    """How the leader replicates to a peer."""

    PROBE = 0  # the last common entry is unknown: one append at a time
    REPLICATE = 1  # the last common entry is known: appends are pipelined within the window
    SNAPSHOT = 2  # the peer needs entries before those in memory: the owner sends them, or a snapshot


class Progress:
    """One peer as its leader sees it. Invariant: 0 <= match < next.

    `match`: the peer's log equals the leader's up to this index, and is on its disk. `next`: the next entry to send. In
    REPLICATE, the entries between them are in flight. In PROBE, `next` is the index to probe.

    A lost append needs no timer. The next append or heartbeat names an entry that the peer lacks, so the peer rejects
    it.
    """

    __slots__ = (
        "catch_up_to",
        "disk_full",
        "held_before",
        "hibernating_round",
        "is_damaged",
        "last_index_max",
        "last_reply_ms",
        "match",
        "match_round",
        "member",
        "missing",
        "missing_round",
        "next",
        "paused",
        "phase",
        "round",
        "sent_commit",
        "stamp_ms",
    )

    def __init__(self, member: Member, *, next_index: int, now_ms: int) -> None:
        self.member = member
        self.match = 0
        self.match_round = 0  # the latest round that was sent when `match` was acknowledged
        self.held_before = 0  # the last entry that the peer is known to have had on disk in an earlier term
        self.missing = 0  # the entry whose absence the peer's last rejection has reported
        self.missing_round = 0  # the round of that rejection
        self.next = next_index
        self.phase = Phase.PROBE
        self.paused = False  # PROBE: an append is in flight; send no other before its reply or a heartbeat's
        self.last_reply_ms = now_ms  # time of the last reply in this term, initially of the start of contact
        self.round = 0  # the latest round that the peer answered
        self.stamp_ms = -1  # the peer's clock in that reply
        self.sent_commit = 0
        self.disk_full = False  # the peer's disk is full: send no entries that other replicas can hold
        self.catch_up_to = 0  # despite that, send entries until it has this one, because they free its space
        self.is_damaged = False  # the peer stores entries, but has no usable rows (rule 77)
        self.last_index_max = 0  # index of the entry that removes the peer: send nothing after it; 0: no removal
        self.hibernating_round = 0  # the latest round that the peer answered while hibernating

    def accepted(self, match: int, round_: int = 0) -> None:
        """Raise `match`, and `next` if needed, after the peer has acknowledged the entries up to `match`.

        Late and repeated replies never lower them. `round_` is the latest round that the leader has sent.
        """
        if match > self.match:
            self.match, self.match_round = match, round_
            if self.next <= match:
                self.next = match + 1

    def become_replicate(self) -> None:
        """Enter REPLICATE, in which appends are pipelined, once the last entry in common with the peer is known."""
        self.phase = Phase.REPLICATE
        self.paused = False

    def rejected(self, previous_index: int, next_index: int) -> bool:
        """Enter PROBE at `next_index`, but after `match`, because the peer lacks the entry at `previous_index`.

        Return False and change nothing if the reply is outdated, or if the peer waits for a snapshot.
        """
        if previous_index <= self.match:
            return False
        if self.phase is Phase.SNAPSHOT or (self.phase is Phase.PROBE and previous_index != self.next - 1):
            return False
        self.phase = Phase.PROBE
        self.paused = False
        self.next = max(self.match + 1, next_index)
        return True

    def has_lost_entries(self, rejection: AppendReply) -> bool:
        """Whether the peer lacks an entry that it acknowledged: its disk was set back to an older state (rule 1).

        Only the reply to a round that began after the acknowledgement proves it. An older reply may be late. Round 0
        replies to a request of an earlier term.
        """
        first_missing = min(rejection.match, rejection.hint_index + 1)
        is_lost = rejection.round > self.match_round and first_missing <= self.match
        return is_lost or (rejection.round > 0 and first_missing <= self.held_before)

    def become_probe(self, next_index: int, *, paused: bool) -> None:
        """Enter PROBE at `next_index`, or after `match` if that is later.

        With `paused`, no append is sent before the reply to a heartbeat.
        """
        self.phase = Phase.PROBE
        self.paused = paused
        self.next = max(self.match + 1, next_index)

    def may_send(self, log: Log) -> bool:
        """Whether the peer may get an append now.

        In PROBE that includes an empty one, which finds the last common entry.
        """
        if self.last_index_max and self.next > self.last_index_max:
            return False
        if self.phase is Phase.REPLICATE:
            if self.next > log.last_index:
                return False
            in_flight = self.next - 1
            return (
                in_flight == self.match or log.bytes_between(self.match, in_flight) < limits.INFLIGHT_BYTES_PER_PEER_MAX
            )
        return self.phase is Phase.PROBE and not self.paused

    def sent(self, last_index: int) -> None:
        """Note an append up to `last_index`: advance `next` in REPLICATE, and otherwise pause until a reply."""
        if self.phase is Phase.REPLICATE:
            self.next = last_index + 1
        else:
            self.paused = True

    def is_idle(self, log: Log) -> bool:
        """Whether the peer has all entries, and was sent a commit index that covers them."""
        has_all_entries = self.phase is Phase.REPLICATE and self.match == log.last_index
        return has_all_entries and self.sent_commit == log.last_index

    def has_answered_since(self, round_: int) -> bool:
        """Whether the peer is in REPLICATE and has answered a round after `round_`.

        A message that is lost after that is noticed one heartbeat later.
        """
        return self.round > round_ and self.phase is Phase.REPLICATE

    def is_active(self, since_ms: int) -> bool:
        """Whether the peer answered after `since_ms`. The creation of this record counts as an answer."""
        return self.last_reply_ms > since_ms

    def is_caught_up(self, log: Log) -> bool:
        """Whether the peer is sound and in REPLICATE, and the entries that it lacks fit into one append."""
        return (
            self.phase is Phase.REPLICATE
            and not self.is_damaged
            and self.match >= log.start_index
            and log.bytes_between(self.match, log.last_index) <= limits.APPEND_BYTES_MAX
        )


class HeldEntries:
    """What a replica knows of the other members' disks from earlier terms: a later leader can notice an older disk.

    Only committed entries count, because others may be replaced.
    """

    __slots__ = ("_last",)

    def __init__(self) -> None:
        self._last: dict[ReplicaId, int] = {}

    def group_is_idle(self, voters: Iterable[ReplicaId], index: int) -> None:
        """Record that all voters have the entries up to `index`, as a leader's offer to hibernate shows."""
        self._last = dict.fromkeys(voters, index)

    def stepped_down(self, peers: Mapping[ReplicaId, Progress], committed: int) -> None:
        """Record the last committed entry that each peer has acknowledged, when this replica stops leading."""
        self._last = {replica: max(self._of(replica), min(peer.match, committed)) for replica, peer in peers.items()}

    def elected(self, peers: Mapping[ReplicaId, Progress]) -> None:
        """Set `held_before` of each peer to the last entry that it is known to have had, when this replica wins."""
        for replica, peer in peers.items():
            peer.held_before = self._of(replica)

    def _of(self, replica: ReplicaId) -> int:
        return self._last.get(replica, 0)


def limit_removed_peers(peers: Mapping[ReplicaId, Progress], log: Log, term_start: int) -> None:
    """Set `last_index_max`, so that a peer whose removal is pending gets no entries beyond the pending changes.

    The limit is the last unapplied membership entry, which must exist, or the first entry of this term if that is
    later. A removed peer never campaigns again. If its log were longer than the others', it would also refuse them its
    vote. They need that vote if this leader fails before they learn that the removal is committed.
    """
    remaining = set(peers)
    for index in log.pending_memberships:
        (entry,) = log.slice(index - 1, index)
        after = decode_membership(entry.payload)
        remaining -= {peer for peer in remaining if find(after, peer) is None}
    last_index_max = max(log.pending_memberships[-1], term_start)
    for replica, peer in peers.items():
        peer.last_index_max = 0 if replica in remaining else last_index_max
