"""Transfers the leadership of a node's shards away: before a clean stop, and if its disk is full (rule 6) or stalls."""

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.raft.replica import Role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

_SCAN_MS = 100  # how often the led shards are checked while the state of the disk does not change
_RETRY_MS = 10_000  # until the next transfer of a shard, if the first failed or the leadership came back


class LeaderDrain:
    """Starts the leader transfers of one node.

    A shard is transferred once in _RETRY_MS: if all nodes stop or are full, its leadership must not alternate.
    """

    def __init__(self, host: MultiRaft[ShardStateMachine]) -> None:
        self._host = host
        self._transferred_ms: dict[ShardId, int] = {}
        self._disk = (False, False)  # full, stalled; as of the last scan
        self._scan_at_ms = 0
        self._recent_until_ms = 0

    @property
    def is_recent(self) -> bool:
        """Whether this node has tried to transfer a leadership away within the last _RETRY_MS."""
        return self._host.now_ms < self._recent_until_ms

    def set_disk_state(self, *, full: bool, was_full: bool, hangs: bool = False) -> None:
        """Tell the replicas whether the disk is `full`, and transfer leaderships away if it is full or `hangs`.

        With a full disk, followers report it to their leaders, which send them no entries that a majority can store
        without them. A leader accepts no writes, so it transfers its leadership. If no majority has free disk space, it
        stays leader.

        `hangs` means that a flush takes too long. A leader then commits nothing, but its heartbeats keep its
        leadership. It transfers the leadership if a majority has more of the log on disk.
        """
        now_ms = self._host.now_ms
        if self._disk == (full, hangs) and now_ms < self._scan_at_ms:
            return
        self._disk, self._scan_at_ms = (full, hangs), now_ms + _SCAN_MS
        if full or was_full:
            for hosted in self._host.hosted.values():
                hosted.replica.disk_full = full
        if full or hangs:
            for hosted in self._leading():
                replica = hosted.replica
                is_quiet = replica.leader_state is not None and replica.leader_state.is_quiet
                must_transfer = full or replica.majority_is_ahead
                if (
                    must_transfer
                    and (replica.is_hibernating or is_quiet or replica.has_quorum_contact)
                    and not replica.lacks_disk_quorum()
                ):
                    self._transfer(hosted)

    def drain_leaders(self) -> bool:
        """Try a leader transfer for each shard that this node leads, unless one was tried within _RETRY_MS.

        Return True if no led shard is left, or if the last try began more than an election timeout ago: it has failed.
        """
        leading = self._leading()
        for hosted in leading:
            self._transfer(hosted)
        last_ms = max([self._transferred_ms[hosted.shard] for hosted in leading], default=0)
        return not leading or self._host.now_ms - last_ms > self._host.timing.election_ms

    def _leading(self) -> list[LocalReplica[ShardStateMachine]]:
        return [one for one in self._host.hosted.values() if one.replica.role is Role.LEADER]

    def _transfer(self, hosted: LocalReplica[ShardStateMachine]) -> None:
        """Start a transfer to the most up-to-date voter that can take over, unless one was tried within _RETRY_MS."""
        now_ms = self._host.now_ms
        if now_ms - self._transferred_ms.get(hosted.shard, -_RETRY_MS) < _RETRY_MS:
            return
        self._transferred_ms[hosted.shard] = now_ms
        self._recent_until_ms = now_ms + _RETRY_MS
        replica = self._host.activate(hosted)
        by_match = sorted(replica.progress(), key=lambda peer: peer[1])
        for target, _ in reversed(by_match):
            if target != replica.id and replica.transfer_leadership(target):
                break
