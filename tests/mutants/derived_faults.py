"""Faults in the expiry index, the size sample and the backfill."""

from tests.mutants.mutant import Edit, Mutant

_INDEX = "zkv/core/shard/derived/expiry_index.py"
_UPKEEP = "zkv/core/node/expiry/index_upkeep.py"
_TESTS = ("tests/core/node/test_derived_data.py",)

FAULTS = (
    Mutant(
        "stale hints never cause a build",
        "34",
        "the index grows with each renewal",
        (Edit(_INDEX, "return self.unbuilt is None and self.size > allowed", "return False"),),
        seeds=0,
        tests=_TESTS,
        why="the simulator does not bound the size of the index",
    ),
    Mutant(
        "earlier hints are not used during a build",
        "34",
        "expired rows stay until the build reaches them",
        (Edit(_INDEX, "range(self._oldest, self._newest + 1)", "[self._newest]"),),
        seeds=0,
        tests=_TESTS,
        why="the simulator does not bound the time for which a row stays after its expiry",
    ),
    Mutant(
        "rows of a split, a snapshot or an upgrade get no hints",
        "34",
        "expired rows fill the disk",
        (Edit(_INDEX, "own.start if expirations.has_times_in_rows else None", "None"),),
        seeds=10,
        include=("crossed", "TTLs", "split", "move"),
        tests=_TESTS,
    ),
    Mutant(
        "merged rows get no hints",
        "34",
        "expired rows fill the disk",
        (Edit(_INDEX, "self.unbuilt = former_end", "pass"),),
        seeds=20,
        include=("crossed", "TTLs", "merge"),
        tests=_TESTS,
    ),
    Mutant(
        "the sweep deletes hints that are not stale",
        "34",
        "a row that the leader has not deleted in time stays for ever",
        (Edit(_UPKEEP, " if hint.number not in self._needed]", "]"),),
        seeds=0,
        tests=_TESTS,
        why="deletions must lag behind the sweep",
    ),
    Mutant(
        "backfill derives nothing",
        "34",
        "rows of an earlier release are not counted",
        (Edit("zkv/core/node/periodic/backfill.py", "machine.rows.sample.update(turn, engine_key, stored)", "pass"),),
        seeds=40,
        include=("expiry", "kill"),
        tests=_TESTS,
    ),
)
