"""Faults in the heartbeats between nodes, and in the queue of campaigns."""

from tests.mutants.mutant import Edit, Mutant

_MULTIRAFT = "zkv/core/multiraft/"
_TESTS = ("tests/core/multiraft/test_node_heartbeats.py",)

FAULTS = (
    Mutant(
        "heartbeat of a node renews leases",
        "8",
        "a late reply gives a replaced leader a lease",
        (
            Edit(
                _MULTIRAFT + "node_heartbeats.py",
                ".last_reply_ms =",
                ".last_reply_ms = leader.rounds.answered_sent_ms =",
            ),
        ),
        seeds=0,
        tests=_TESTS,
        why="a stale read needs a quiet leader, and a reply that is delayed for a whole election",
    ),
    Mutant(
        "waiting replica campaigns after contact with its leader",
        "9",
        "its own vote breaks a lease that it has acknowledged",
        (Edit(_MULTIRAFT + "campaigns.py", "silent_since_ms == since_ms", "silent_since_ms >= since_ms"),),
        seeds=0,
        tests=_TESTS,
        why="a stale read needs a leader that returns to only one follower while that one waits",
    ),
)
