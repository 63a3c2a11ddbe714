"""Faults in the pins of snapshots, such as those that let a backup outlast the restart of a node."""

from tests.mutants.mutant import Edit, Mutant

_VIEWS = "zkv/core/node/read_views/"

FAULTS = (
    Mutant(
        "any user gets the reserve of pins",
        "17",
        "a reader that names itself like a backup stops all backups",
        (Edit(_VIEWS + "pin.py", "if is_administrator and ", "if "),),
        seeds=0,
        tests=("tests/core/node/test_shared_limits.py",),
        why="no seed uses up the pins",
    ),
    Mutant(
        "follower pins a later state",
        "35",
        "a backup relies on a spare pin that it cannot read",
        (Edit(_VIEWS + "spare_pins.py", "machine.counter) == group.state:", "machine.counter) >= group.state:"),),
        seeds=0,
        tests=("tests/core/node/test_spare_pins.py",),
        why="the backup then fails with an error, which the simulator allows during faults",
    ),
    Mutant(
        "spare pin repeats the last row that was read",
        "35",
        "a backup has a row twice",
        (Edit(_VIEWS + "pinned_shard.py", "if key > after:", "if key >= after:"),),
        seeds=0,
        tests=("tests/backup/test_spare_pins.py",),
        why="few seeds restart a node between two pages of a shard",
    ),
    Mutant(
        "spare pin lacks committed prepared writes",
        "35",
        "a backup has a part of a transaction",
        (Edit(_VIEWS + "spare_pins.py", "shard.open(group.committed)", "shard.open(())"),),
        seeds=0,
        tests=("tests/core/node/test_spare_pins.py",),
        why="few seeds read a spare pin that has such writes",
    ),
    Mutant(
        "snapshot of a prefix ignores the other commit shards",
        "35",
        "a read lacks a committed write",
        (Edit("zkv/core/client/read_views/read_views.py", "has_unknown_outcome(attempt.paused):", "False:"),),
        seeds=0,
        tests=("tests/core/client/test_direct_reads.py",),
        why="it needs a read on a snapshot between a commit in another collection and its resolution",
    ),
)
