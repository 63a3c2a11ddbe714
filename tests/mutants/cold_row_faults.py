"""Faults in the handling of reads and entries that wait for the disk or for a later turn."""

from tests.mutants.mutant import Edit, Mutant

_TESTS = ("tests/core/node/test_parked_reads.py",)

FAULTS = (
    Mutant(
        "parked read is served without the lease",
        "8",
        "a former leader answers with an old row",
        (
            Edit(
                "zkv/core/node/read_service.py",
                "self.accept(hosted, group, route, is_loaded=is_loaded)",
                "self._read(hosted, group, route, -1, may_wait=True)",
            ),
        ),
        seeds=0,
        tests=_TESTS,
        why="the load must end in the short time in which a replaced leader does not know of its successor",
    ),
    Mutant(
        "queued read outlasts a change of rights",
        "17",
        "a user gets a row that was written after the user has lost the right to it",
        (Edit("zkv/core/node/read_service.py", "        self._queued.refuse_all(why)\n", ""),),
        seeds=0,
        tests=("tests/core/node/test_queued_reads.py",),
        why="the rights must change in the few turns for which a read waits",
    ),
    Mutant(
        "entries wait for their rows again and again",
        "17",
        "a shard stops applying while the cache is too small for the rows of one entry",
        (Edit("zkv/core/multiraft/row_loads.py", "= False, last", "= False, 0"),),
        seeds=0,
        tests=_TESTS,
        why="the simulated disk soon finds the rows in memory",
    ),
)
