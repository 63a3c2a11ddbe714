"""Faults in the pieces of large values."""

from tests.mutants.mutant import Edit, Mutant

_UPLOADS = "zkv/core/shard/large_values/uploads.py"
_TESTS = ("tests/core/node/test_large_values.py",)

FAULTS = (
    Mutant(
        "header is written without its pieces",
        "56",
        "a value cannot be read, or a node stops",
        (
            Edit(
                _UPLOADS,
                "len(record.lengths) != value.pieces:\n            return None",
                'False:\n            return b""',
            ),
        ),
        seeds=10,
        include=("large values", "quiet"),
    ),
    Mutant(
        "put leaves the pieces of the old value",
        "56",
        "the disk fills with pieces",
        (Edit("zkv/core/shard/shard_rows.py", " or key in self.uploads.by_row:", ":"),),
        seeds=5,
        include=("large values", "quiet"),
    ),
    Mutant(
        "pieces of a prepared write are deleted",
        "56",
        "a committed transaction loses its value",
        (Edit("zkv/core/shard/large_values/pieces.py", " or is_locked(key):", ":"),),
        seeds=0,
        tests=_TESTS,
        why="the prepare must be applied between the leader's own check and its entry",
    ),
    Mutant(
        "split between a header and its pieces",
        "56",
        "a value cannot be read",
        (Edit("zkv/core/shard/state_machine.py", "if self.uploads.is_divided_by(wanted.at):", "if False:"),),
        seeds=0,
        tests=_TESTS,
        why="the upload must be applied between the leader's own check and the split",
    ),
)
