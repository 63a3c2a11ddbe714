"""Faults in the declared indexes of typed collections, and in their migration."""

from tests.mutants.mutant import Edit, Mutant

_MIGRATIONS = "tests/documents/store/test_index_migrations.py::"


def _fault(name: str, breaks: str, module: str, old: str, new: str, test: str) -> Mutant:
    edits = (Edit(f"zkv/documents/store/index_builds/{module}.py", old, new),)
    return Mutant(name, "43", breaks, edits, seeds=0, tests=(test,), why="no load declares indexes")


FAULTS = (
    _fault(
        "index dropped before its replacement is ready",
        "a writer stores a duplicate during a migration",
        "migration",
        "            elif unbuilt:\n",
        "            elif old := [one for one in collection.ready_indexes if _competes(one, unbuilt)]:\n"
        "                yield from remove(self._state, collection, old)\n"
        "            elif unbuilt:\n",
        _MIGRATIONS + "test_two_migrations_beside_writers_and_readers",
    ),
    _fault(
        "index pruned before the declared ones are ready",
        "neither the old nor the new unique rule holds",
        "migration",
        "if any(_source(collection, index) is None for index in wanted):",
        "if False:",
        _MIGRATIONS + "test_the_unique_rule_holds_at_each_step",
    ),
    _fault(
        "records of declared indexes ignored",
        "an older process builds a dropped index again",
        "declarations",
        "known.retired[key] = collection.versions",
        "pass",
        "tests/client/models/test_declared_indexes.py::test_a_paused_process_does_not_undo_a_migration",
    ),
)
