"""Faults in the deletion of what has lost a part."""

from tests.mutants.mutant import Edit, Mutant


def _fault(name: str, breaks: str, module: str, old: str, new: str) -> Mutant:
    edits, tests = (Edit(f"zkv/lost_parts/{module}.py", old, new),), (f"tests/lost_parts/test_{module}.py",)
    return Mutant(name, "85", breaks, edits, seeds=0, tests=tests, why="the simulator does not run this command")


FAULTS = (
    _fault(
        "incomplete value deleted without a condition",
        "a recovery deletes a value that a client has replaced",
        "large_values",
        ", if_version=version)",
        ")",
    ),
    _fault(
        "index repaired for a changed document",
        "an index has an entry that its document no longer needs",
        "documents",
        "CheckVersion(document, version), *operations]",
        "*operations]",
    ),
    _fault(
        "incomplete Redis key deleted by its name",
        "a recovery deletes a key that a client has replaced",
        "redis_keys",
        " and _pages_prefix(key, row.value) == self._prefix:",
        ":",
    ),
)
