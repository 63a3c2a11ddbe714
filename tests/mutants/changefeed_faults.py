"""Faults in the changes that shards keep for changefeeds."""

from tests.mutants.mutant import Edit, Mutant

_CHANGES = ("tests/core/shard/test_changefeed.py",)
_UNTRIED = "the tests show it at once"

FAULTS = (
    Mutant(
        "changefeed ignores dropped changes",
        "36",
        "a consumer misses changes without an error",
        (Edit("zkv/core/shard/changefeed/records.py", "if part.dropped >= version + is_read:", "if version < 0:"),),
        seeds=0,
        tests=_CHANGES,
        why=_UNTRIED,
    ),
    Mutant(
        "page of changes ends within an atomic batch",
        "36",
        "a consumer sees a part of a batch",
        (Edit("zkv/core/shard/changefeed/page.py", "if is_full and change.version > last:", "if is_full:"),),
        seeds=0,
        tests=_CHANGES,
        why=_UNTRIED,
    ),
    Mutant(
        "expired row has the version of another change",
        "36",
        "a consumer that continues misses the expiry of a row",
        (
            Edit(
                "zkv/core/shard/shard_rows.py",
                "if in_rows or self._history.keep_ms:",
                "if False:",
            ),
        ),
        seeds=0,
        tests=_CHANGES,
        why=_UNTRIED,
    ),
    Mutant(
        "position is ahead of the applied changes",
        "36",
        "a consumer misses the next change",
        (
            Edit(
                "zkv/core/shard/changefeed/page.py",
                "position_of(machine.counter + 1)",
                "position_of(machine.counter + 2)",
            ),
        ),
        seeds=0,
        tests=("tests/core/node/test_changefeeds.py",),
        why=_UNTRIED,
    ),
    Mutant(
        "new shard of a split lacks the older changes",
        "36",
        "a consumer misses the changes from before the split",
        (Edit("zkv/core/multiraft/replica_lifecycle.py", "more, older=split.older)", "more)"),),
        seeds=0,
        tests=("tests/core/node/test_changefeeds.py",),
        why=_UNTRIED,
    ),
)
