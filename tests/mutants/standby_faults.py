"""Faults of a standby's follower and promotion."""

from tests.mutants.mutant import Edit, Mutant

_STANDBY = "zkv/backup/standby/standby.py"
_TESTS = ("tests/cluster/test_standby.py",)
_WHY = "a seed has one cluster"

FAULTS = (
    Mutant(
        "promotion forgets a begun point",
        "121",
        "a promoted cluster has a part of a point",
        (Edit(_STANDBY, "        self._save(replace(self.state, begun=begun))\n", ""),),
        seeds=0,
        tests=_TESTS,
        why=_WHY,
    ),
    Mutant(
        "standby keeps the TTLs of unchanged rows",
        "121",
        "rows and delayed jobs of a promoted cluster wait too long",
        (Edit("zkv/backup/standby/applying.py", "begun.clocks.get(table.name)", "None"),),
        seeds=0,
        tests=("tests/sim/test_standby.py",),
        why=_WHY,
    ),
    Mutant(
        "standby skips the changes before a later parent",
        "121",
        "a promoted cluster lacks writes from before its point",
        (Edit("zkv/backup/standby/succession.py", "parent.counter <= present.counter", "present.counter"),),
        seeds=0,
        tests=("tests/backup/test_succession.py",),
        why=_WHY,
    ),
)
