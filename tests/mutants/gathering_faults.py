"""Faults in the gathering of leaders."""

from tests.mutants.mutant import Edit, Mutant

_SCHEDULERS = "zkv/core/coordinator/schedulers/"
_TESTS = ("tests/core/coordinator/test_gathering.py",)

FAULTS = (
    Mutant(
        "balancer spreads gathered leaders",
        "59",
        "leaders move back and forth, and each transfer pauses a shard",
        (Edit(_SCHEDULERS + "leaders.py", "preferences.allowed(info)", "list(info.membership.voters)"),),
        seeds=20,
        tests=_TESTS,
        elastic=True,
        include=("shared machines", "quiet"),
    ),
    Mutant(
        "leaders spread as soon as cores are free",
        "59",
        "gathering frees cores, so leaders gather and spread without end",
        (Edit(_SCHEDULERS + "leader_gathering.py", "self.competed_ms >= self.hold_ms:", "self.competed_ms > 0:"),),
        seeds=10,
        tests=_TESTS,
        elastic=True,
        include=("shared machines", "quiet"),
    ),
    Mutant(
        "leaders return to a home that has stopped",
        "59",
        "a clean stop of the home pauses its shards for an election timeout",
        (Edit(_SCHEDULERS + "preferred_transfers.py", " or connection.last_heard_ms <= self._found_ms:", ":"),),
        seeds=0,
        tests=_TESTS,
        why="the simulator allows a shard to pause while a node stops",
    ),
)
