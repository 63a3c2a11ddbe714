"""Keeps a restarted node from breaking the cache leases that it gave before the restart (rule 58).

Leases are kept in memory, so a new process knows only that some may exist. A replica with other voters cannot lead
before those leases have ended (rule 9), but an only voter could. So an only voter gives leases only after its node has
stored a mark. After a start, a node with that mark lets it wait for an election timeout.

A shard with two voters needs the mark too: after a crash, its leader may not have applied the promotion of the second
voter, and may be the only voter again.
"""

from typing import Final

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.raft.election import ReplicaOrigin
from zkv.core.shard.state_machine import ShardStateMachine

_MARK_ROW: Final = b"g"


class EarlierLeases:
    """Stores the mark for the node's next process, and knows how long leases of its last process may last."""

    def __init__(self, host: MultiRaft[ShardStateMachine]) -> None:
        self._host = host
        self._is_written = self._is_durable = False
        self._until_ms = 0

    def load(self) -> None:
        """Read the mark, before the replicas are loaded."""
        if self._host.rows.get(_MARK_ROW) is not None:
            self._host.lifecycle.restart_origin = ReplicaOrigin.RESTARTED_AFTER_LEASES

    def replicas_loaded(self) -> None:
        """Assume leases for one election timeout if any replica was loaded, because it may have been a leader."""
        if self._host.hosted or self._host.lifecycle.pending_split_children:
            self._until_ms = self._host.now_ms + self._host.timing.election_ms_min

    @property
    def may_exist(self) -> bool:
        """Whether a lease of the last process can still be in use."""
        return self._host.now_ms < self._until_ms

    def store_mark(self) -> bool:
        """On the first call, write the mark that this node gives leases. Return whether a flush has made it durable."""
        if not self._is_written:
            self._is_written = True
            self._host.effects.changes[_MARK_ROW] = b"1"
            self._host.lifecycle.after_engine_flush(self._flushed)
        return self._is_durable

    def _flushed(self) -> None:
        self._is_durable = True
