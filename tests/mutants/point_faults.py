"""Faults in the points of a continuous backup."""

from tests.mutants.mutant import Edit, Mutant

_PINNED = "zkv/core/node/read_views/pinned_changes.py"
_LOAD = ("backups", "transactions", "quiet")
_TESTS = ("tests/backup/test_points.py",)

FAULTS = (
    Mutant(
        "point lacks committed prepared writes",
        "70",
        "a restore has a part of a transaction",
        (Edit(_PINNED, "for key, value in writes.items():", "for key, value in ():"),),
        seeds=5,
        include=_LOAD,
    ),
    Mutant(
        "point ignores dropped changes",
        "70",
        "a restore lacks acknowledged writes",
        (Edit(_PINNED, "and machine.history.has_all(start, end, position_of(counter + 1))", ""),),
        seeds=0,
        tests=_TESTS,
        why="few seeds have enough changes between two points",
    ),
    Mutant(
        "history lacks a new TTL",
        "70",
        "a restored row expires at its old time",
        (Edit("zkv/core/shard/shard_rows.py", "self.new_ttls.append(key)", "pass"),),
        seeds=0,
        tests=_TESTS,
        why="the simulator compares TTLs only at the last point",
    ),
    Mutant(
        "point ages rows by the time of day",
        "70",
        "a restore after an outage lacks live rows",
        (
            Edit(
                "zkv/backup/points/ages.py",
                "earlier.clock_ms(age.start), later.clock_ms(age.start)",
                "earlier.point.time_ms, later.point.time_ms",
            ),
        ),
        seeds=300,
        tests=("tests/backup/test_point_ttls.py",),
        include=("crossed",),
    ),
    Mutant(
        "point compares the clocks of two shards",
        "70",
        "a row of a merged shard is restored with a wrong TTL",
        (Edit(_PINNED, "and not group.has_clock and", "and False and"),),
        seeds=0,
        tests=("tests/backup/test_point_ttls.py",),
        why="the TTLs of the backup load last for days",
    ),
    Mutant(
        "whole shard does not hide older rows",
        "70",
        "a restore brings back deleted rows",
        (Edit("zkv/backup/points/merging.py", "        if whole:", "        if False:"),),
        seeds=0,
        tests=_TESTS,
        why="few seeds have enough changes between two points",
    ),
)
