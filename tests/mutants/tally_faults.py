"""Faults in the counts and skips that nodes do."""

from tests.mutants.mutant import Edit, Mutant

_READING = "zkv/documents/store/reading"
_STORE_TESTS = ("tests/documents/store/test_entry_tallies.py",)


def _fault(name: str, file: str, old: str, new: str, tests: tuple[str, ...] = _STORE_TESTS) -> Mutant:
    edits, breaks = (Edit(file, old, new),), "a count or a page that no moment has had"
    return Mutant(name, "116", breaks, edits, tests=tests, include=("crossed", "counted entries"))


FAULTS = (
    _fault(
        "the steps of a count are not compared",
        "zkv/documents/store/operations/counts.py",
        "lambda found: found is not None",
        "lambda found: False",
        ("tests/sim/test_counted_entries.py",),
    ),
    _fault(
        "the entries of arrays are tallied",
        f"{_READING}/entry_tallies.py",
        "return not index.is_multikey or (",
        "return True or (",
    ),
    _fault(
        "a tally has no version",
        "zkv/core/node/key_tallies.py",
        'int.from_bytes(newest, "big")',
        "0",
        ("tests/core/node/test_key_tallies.py",),
    ),
)
