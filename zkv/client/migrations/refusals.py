"""Finds, for a check, the calls that will be refused or will miss documents although the steps have run.

A check cannot see the program's calls. So what concerns each call of a model is a problem, and the rest is a warning.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from zkv.client.migrations.declarations import DeclaredCollection
from zkv.client.migrations.forms import models_of, reads
from zkv.client.migrations.report import MigrationFinding
from zkv.client.models.methods import Declaration
from zkv.client.models.naive_expiry import naive_expiry
from zkv.client.models.neighbours import conflict_of
from zkv.client.models.undeclared import OTHER_KIND, unsavable_fields
from zkv.documents.store.catalogue.expiry import Expiry
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index
from zkv.errors import CodecError, InvalidRequest

_DELETED_WITHIN_MS: Final = 3_600_000  # a document that has expired later may only await a running worker
_STORE_DEFAULT: Final = "set the field in a migration, or give it a plain default"
_OLD_RELEASE: Final = (
    "so the new release fails on those that the old release stores after the migration; "
    "give each new field a plain default, such as None, or stop the old release first"
)
_SET_PATHS: Final = "set its fields by their paths, declare that field, or remove it in a migration"
_READ_RAW: Final = "only `raw` and `client.documents` read them, until a worker or a MongoDB gateway deletes them"


def refused_declaration(name: str, declared: DeclaredCollection) -> MigrationFinding | None:
    """Return the problem that the declarations of a collection have even if nothing is stored, or None."""
    try:
        for model in declared.models:
            model.mapping.attempt("the model is invalid", lambda one: (one.fields, one.kinds), model.mapping)
        _ = declared.specs  # it raises for an index that is refused
        conflict = conflict_of([one.records for one in declared.models])
    except (CodecError, InvalidRequest) as error:
        return MigrationFinding("failed", name, "its declaration is refused", detail=f"{error.what}; {error.advice}")
    what = "its declared models do not fit together"
    return MigrationFinding("failed", name, what, detail=conflict) if conflict else None


def naive_expiries(name: str, models: Sequence[Declaration[Any]], indexes: Sequence[Index]) -> list[MigrationFinding]:
    """Return a problem for each TTL index that refuses the inserts of a model, because its times are naive."""
    found = {
        str(error): error.advice for one in models for index in indexes if (error := naive_expiry(one.mapping, index))
    }
    return [MigrationFinding("failed", name, what, detail=advice) for what, advice in found.items()]


class RefusedCalls:
    """Tests the documents of one collection as a migration would leave them."""

    def __init__(self, collection: Collection, models: Sequence[Declaration[Any]], now_ms: int) -> None:
        self._name, self._models = collection.namespace.collection, models
        self._expiry = Expiry(collection, now_ms - _DELETED_WITHIN_MS)
        # That a base model replaces no document with a tag is the meaning of the declared `tag`.
        self._foreign = {one: one.form.foreign_names() - {one.mapping.tag} for one in models}

    def problems(self, document: Document) -> Iterator[MigrationFinding]:
        """Name each model that cannot read a document, because no migration decides on a default that varies."""
        for model in models_of(self._models, document):
            if not model.form.lens(None, False).failing(document):
                continue
            if not reads(model, document, is_wary=True) and reads(model, document, is_wary=False):
                what = f"{model.mapping.model.__name__} cannot read a document that lacks a field whose default varies"
                yield MigrationFinding("invalid", self._name, what, detail=_STORE_DEFAULT)

    def of_old_release(self, stored: Document, migrated: Document) -> Iterator[MigrationFinding]:
        """Name each model that reads a document only after its migration. The old release stores more of that form."""
        for model in models_of(self._models, stored):
            if not reads(model, stored, is_wary=True) and reads(model, migrated, is_wary=True):
                what = f"{model.mapping.model.__name__} cannot read documents until they are migrated"
                yield MigrationFinding("calls", self._name, what, detail=_OLD_RELEASE)

    def warnings(self, document: Document) -> Iterator[MigrationFinding]:
        """Name, once each, the writes that a document refuses, and the reads that miss it."""
        found = {"reads miss documents that have expired": _READ_RAW} if self._expiry.has(document) else {}
        for model in models_of(self._models, document):
            name = model.mapping.model.__name__
            if foreign := self._foreign[model].intersection(document):
                found[f"`replace_one` through {name} is refused for a document with `{min(foreign)}`"] = OTHER_KIND
            for kind, field in unsavable_fields(model.mapping.values(), document, model.mapping.fields):
                found[f"saving a changed {kind.__name__} is refused, as it has undeclared fields"] = (
                    f"one is `{field}`; {_SET_PATHS}"
                )
        return (MigrationFinding("calls", self._name, what, detail=detail) for what, detail in found.items())
