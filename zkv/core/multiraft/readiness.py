"""Decides whether a process is ready: it counts for its quorums, so a supervisor may stop the next one (rule 68)."""

from collections.abc import Callable, Mapping
from typing import Final

from zkv import limits
from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.turn_state import LocalReplica
from zkv.ids import NodeId, ShardId

STALE_MS: Final = 10_000  # in a ready process, a replica that lacks writes of this age is lagging
TOLERATED_MS: Final = 5_000  # a ready process stays ready this long after a problem was first seen

Problems = Mapping[ShardId, str]


def is_sole_voter[M: StateMachine](hosted: LocalReplica[M], me: NodeId) -> bool:
    """Whether this replica is a voter, and no other voter of its Raft group is on the node `me`.

    A second voter would be in a lost data directory. It raises the quorum, and can never vote.
    """
    return [voter.replica for voter in hosted.replica.membership.voters if voter.node == me] == [hosted.replica.id]


def is_caught_up[M: StateMachine](hosted: LocalReplica[M], since_ms: int | None) -> bool:
    """Whether the replica has applied all that was committed at `since_ms`; None: at some time since its start.

    A hibernating replica counts as caught up, and so does a leader that has applied the entries of earlier terms and
    all splits and merges. A replica that is removed, is damaged or installs a snapshot never does.
    """
    replica = hosted.replica
    if hosted.installing or replica.removed or replica.is_damaged:
        return False
    if replica.is_current or replica.is_hibernating:  # a follower hibernates only with all entries
        return True
    as_of_ms = replica.complete_as_of_ms()
    return as_of_ms is not None and (since_ms is None or as_of_ms >= since_ms)


def hung_disk(process: str, flush_wait_ms: int) -> str:
    """Return the sentence that names a hung disk, or "" if the flush has not waited that long."""
    if flush_wait_ms < limits.DISK_HUNG_MS:
        return ""
    return f"the disk of {process} hangs: no flush has finished for {flush_wait_ms // 1_000} s; check or replace it"


class Readiness:
    """Answers the readiness probes of one process. `problems` is called with the `since_ms` for `is_caught_up`.

    After its start, the process is ready once no Raft group has a problem. From then on, only a problem that lasts
    counts: elections, splits and moves cause short ones all the time.
    """

    def __init__(self, problems: Callable[[int | None], Problems]) -> None:
        self._problems = problems
        self._was_ready = False
        self._first_seen_ms: dict[ShardId, int] = {}
        self._lagging: Problems | None = None  # the shards that have lagged at each check; None: before the first

    def unready_reason(self, now_ms: int, flush_wait_ms: int = 0) -> str:
        """Return "" if the process is ready, or else the problem of the lowest shard and the number of further ones.

        Once the process has been ready, a shard counts only after all calls for TOLERATED_MS have found a problem in
        it. A hung disk comes before all shards.
        """
        if reason := hung_disk("this process", flush_wait_ms):
            return reason
        found = self._problems(now_ms - STALE_MS if self._was_ready else None)
        if self._was_ready:
            seen_ms = self._first_seen_ms = {shard: self._first_seen_ms.get(shard, now_ms) for shard in found}
            found = {shard: what for shard, what in found.items() if now_ms - seen_ms[shard] >= TOLERATED_MS}
        elif not found:
            found = self._still_lagging(now_ms)
        if not found:
            self._was_ready = True
            return ""
        return found[min(found)] + (f" (and {len(found) - 1} more shards)" if len(found) > 1 else "")

    def _still_lagging(self, now_ms: int) -> Problems:
        """Return the shards that no call has found within LAG_MS_MAX of their leader.

        A replica that has caught up with its start still lacks the writes since. Each shard must pass only once: one
        that has just woken cannot prove that it is current, and among many shards there is always such a one.
        """
        found, before = self._problems(now_ms - limits.LAG_MS_MAX), self._lagging
        self._lagging = {shard: what for shard, what in found.items() if before is None or shard in before}
        return self._lagging
