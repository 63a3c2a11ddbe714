"""Deletes learners without state that no leader contacts.

Such a learner remains if it is created after its operator has ended, or if the message about its removal is lost.
The coordinator does not know it, because it has no state to report. It would block the next learner of its shard.
"""

from collections.abc import Iterable
from typing import Final

from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.ids import ReplicaId

# An empty learner has no rows and no vote. If its leader was only slow, the next message creates it again (rule 22).
SILENT_MS: Final = 5_000  # an election takes far less


class OrphanLearners[M: StateMachine]:
    """The learners without state of one node, and how long each has had no contact with a leader."""

    def __init__(self, host: MultiRaft[M]) -> None:
        self._host = host
        self._silent_since: dict[ReplicaId, int] = {}

    def delete_expired(self, now_ms: int, receiving: Iterable[ReplicaId]) -> list[str]:
        """Delete learners without contact for SILENT_MS.

        Returns log lines. Replicas in `receiving` get a snapshot, which counts as contact.
        """
        empty = [learner for learner in self._host.hosted.values() if learner.is_empty]
        if not empty:
            self._silent_since.clear()
            return []
        receiving_replicas = set(receiving)
        silent_since: dict[ReplicaId, int] = {}
        for learner in empty:
            has_contact = learner.replica.has_leader_contact or learner.replica.id in receiving_replicas
            silent_since[learner.replica.id] = (
                now_ms if has_contact else self._silent_since.get(learner.replica.id, now_ms)
            )
        self._silent_since = silent_since
        return [self._delete(learner) for learner in empty if now_ms - silent_since[learner.replica.id] >= SILENT_MS]

    def _delete(self, hosted: LocalReplica[M]) -> str:
        self._host.lifecycle.forget_empty(hosted)
        reason = f"no leader has contacted it for {SILENT_MS // 1_000} s"
        return f"shard {hosted.shard}: learner {hosted.replica.id} deleted: {reason}"
