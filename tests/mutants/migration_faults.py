"""Faults by which a migration damages documents."""

from tests.mutants.mutant import Edit, Mutant


def _fault(name: str, harm: str, old: str, new: str) -> Mutant:
    edit, test = Edit("zkv/documents/migrations.py", old, new), "tests/documents/store/test_migrations.py"
    return Mutant(
        name, "89", harm, (edit,), seeds=0, tests=(test,), why="only a plan that includes migrations runs them"
    )


FAULTS = (
    _fault(
        "migration stores the result of its scan",
        "a concurrent write is lost",
        "self.outcomes.get(encode(document))",
        'next(one for one in self.outcomes.values() if one.document["_id"] == document["_id"])',
    ),
    _fault(
        "migration stores a result that still matches",
        "each run changes the document again",
        'raise Rejected(f"the result of {migration.name} still matches its filter", advice)',
        "return Outcome(document, [migration.name])",
    ),
)
