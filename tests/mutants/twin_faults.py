"""Shortcut turns that omit a step without an effect that a client could see soon. The twin of a node finds them."""

from tests.mutants.mutant import Edit, Mutant

_REPLICA = "zkv/core/raft/replica.py"
_LONE = ("crossed", "lone")

FAULTS = (
    Mutant(
        "shortcut append does not note when the leader was seen",
        "60",
        "a follower votes while the lease of its leader may last",
        (Edit(_REPLICA, "timer.now_ms = self.leader_seen_ms = now_ms\n", "timer.now_ms = now_ms\n"),),
        seeds=3,
        include=_LONE,
    ),
    Mutant(
        "shortcut append ignores the echo of its time",
        "60",
        "a follower states a higher staleness than it has",
        (
            Edit(
                _REPLICA,
                "self._staleness.timestamp_echoed(request.commit, request.echo_ms, log.applied)\n        stamp_ms,",
                "stamp_ms,",
            ),
        ),
        seeds=3,
        include=_LONE,
    ),
    Mutant(
        "shortcut commit does not renew the lease",
        "60",
        "a leader relies on heartbeats alone for its lease",
        (Edit("zkv/core/raft/leader.py", "        rounds.answer(reply.round)\n        log.", "        log."),),
        seeds=3,
        include=_LONE,
    ),
)
