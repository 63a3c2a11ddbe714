"""Faults in the role of a cluster."""

from tests.mutants.mutant import Edit, Mutant

_TESTS = ("tests/sim/test_roles.py",)


def _fault(name: str, file: str, old: str, new: str) -> Mutant:
    breaks = "a client that the role of the cluster refuses changes a row"
    edits = (Edit(f"zkv/core/{file}", old, new),)
    return Mutant(name, "120", breaks, edits, seeds=0, tests=_TESTS, why="few seeds have this moment")


FAULTS = (
    _fault(
        "change of the role waits for no shard",
        "coordinator/admin/roles.py",
        "if awaited := self._spread.awaited():",
        "if awaited := ():",
    ),
    _fault(
        "each token is the follower's",
        "shard/roles.py",
        'return "" if is_current else IS_SUPERSEDED',
        'return ""',
    ),
    _fault(
        "role is not checked when a write is applied",
        "shard/state_machine.py",
        "group.id >= self.first_checked_id and self.role.epoch and",
        "False and",
    ),
)
