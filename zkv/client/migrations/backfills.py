"""Finds the documents that a backfill skips because a save, or an earlier run, has stored the default in them.

A filter such as `{"plan": None}` finds a missing field. A stored default can be a value that the app has chosen, or one
that only stands for the missing field. zkv cannot tell which, so the filter must say what becomes of it.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from zkv.client.migrations.report import MigrationFinding
from zkv.client.models.form import ModelForm
from zkv.client.models.shapes import Field, fields_in
from zkv.client.models.stored_tests import tested_for_none
from zkv.documents.migrations import Migration, Outcome, Rejected
from zkv.documents.query import compile_filter
from zkv.documents.values import sort_key


class Backfills:
    """The migrations of one collection that test for None where a model has another default."""

    def __init__(self, collection: str, migrations: Sequence[Migration], forms: Sequence[ModelForm[Any]]) -> None:
        self._collection = collection
        self._tests = [
            (migration, compile_filter(migration.filter).matches, path, default)
            for migration in migrations
            for path in dict.fromkeys(tested_for_none(migration.filter))
            for default in {
                sort_key(value)
                for form in forms
                for field in _fields_at(form.mapping.fields, path.split("."))
                for value in form.defaults([field]).values()
            }
        ]

    def skipped(self, outcome: Outcome) -> Iterator[MigrationFinding]:
        """Yield a problem for each migration that would give the document another value if it lacked its default."""
        document = outcome.document
        for migration, matches, path, default in self._tests:
            without = _without(document, path.split("."), default)
            if without == document or migration.name in outcome.migrations or matches(document) or not matches(without):
                continue
            with suppress(Rejected):  # the function does not serve this document
                if _without(migration.change(without), path.split("."), default) != without:
                    what = f"{migration.name} skips documents in which {path} has its default"
                    advice = (
                        'to change them too, filter by {"$in": [None, DEFAULT]}; to leave them, by {"$exists": False}'
                    )
                    yield MigrationFinding("failed", self._collection, what, detail=advice)


def _fields_at(fields: Sequence[Field], names: Sequence[str]) -> list[Field]:
    found = [one for one in fields if one.stored == names[0]]
    kinds = [kind for one in found for kind in one.shape.models + one.shape.items.models]
    return _fields_at([one for kind in kinds for one in fields_in(kind)], names[1:]) if names[1:] else found


def _without(value: Any, names: Sequence[str], default: object) -> Any:
    """Return a value without each field at this path whose sort key is `default`."""
    if isinstance(value, list):
        return [_without(one, names, default) for one in value]
    if not isinstance(value, dict) or names[0] not in value:
        return value
    if names[1:]:
        return value | {names[0]: _without(value[names[0]], names[1:], default)}
    return {name: one for name, one in value.items() if name != names[0] or sort_key(one) != default}
