"""Lets a follower with a full disk catch up when that frees its space (rule 6).

Such a follower gets no entries while the others form a majority. Without the deletions among them, it would stay full.
"""

from typing import Final

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.stats.replica_counts import shard_bytes
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ReplicaId

_SCAN_MS: Final = 1_000
_SHRUNK_BYTES: Final = 1024 * 1024  # or an eighth of a smaller shard


class FullFollowers:
    """Decides when a follower with a full disk gets entries again, for all shards that one node leads."""

    def __init__(self, host: MultiRaft[ShardStateMachine]) -> None:
        self._host = host
        self._held_bytes: dict[ReplicaId, int] = {}  # by full follower: the size of its shard when it last caught up
        self._scan_at_ms: int = 0

    def run(self) -> None:
        """Let each full follower catch up with the log if its shard has shrunk enough since its last copy.

        Enough is 1 MiB, or an eighth of a smaller shard. A new leader does not know the size of that copy, and sends
        the log if the shard is below 1 MiB. The check runs at most once a second.
        """
        if self._host.now_ms < self._scan_at_ms:
            return
        self._scan_at_ms = self._host.now_ms + _SCAN_MS
        before, self._held_bytes = self._held_bytes, {}
        for hosted in self._host.hosted.values():
            leader = hosted.replica.leader_state
            if leader is None or not leader.has_full_peer or (size := shard_bytes(self._host, hosted.shard)) < 0:
                continue
            for follower in leader.peers_without_disk_space():
                peer, last = leader.peers[follower], hosted.replica.last.index
                held = before.get(follower, size)
                is_unknown = follower not in before and peer.match < leader.term_start
                if peer.match == last:
                    held = size
                elif held - size >= min(_SHRUNK_BYTES, held // 8 + 1) or (is_unknown and size < _SHRUNK_BYTES):
                    peer.catch_up_to, held = last, size
                    self._host.activate(hosted)
                self._held_bytes[follower] = held
