"""Changes the records of one collection to those of its declared models: see `zkv.client.models.records`.

A migration refuses the old names before it moves the first value. It admits the new model only after a search has found
no old name.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

from zkv.client.migrations.report import MigrationFinding, MigrationReport
from zkv.client.models.methods import Declaration
from zkv.client.models.neighbours import conflict_of
from zkv.client.models.records import STOP_OLD_RELEASE, UNSETTLED, sibling
from zkv.core.client.steps import Steps
from zkv.documents.errors import DocumentError
from zkv.documents.store.changes.former_kinds import TAG, recorded_tag
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, ModelRecord, Namespace
from zkv.documents.store.model_records import change_records, first_finding


class RecordsRun:
    """The steps before and after the documents are migrated."""

    def __init__(
        self,
        store: DocumentStore,
        namespace: Namespace,
        models: Sequence[Declaration[Any]],
        report: MigrationReport,
        *,
        old_release_stopped: bool,
    ) -> None:
        self._store, self._namespace, self._models, self._report = store, namespace, models, report
        self._old_release_stopped = old_release_stopped
        self._tag = models[0].mapping.tag if models else None
        self._has_base = any(not one.mapping.kinds for one in models)
        self._lacks_tag = False
        self.is_refused = False

    def prepare(self) -> Steps[bool]:
        """Remove the records that the models end. If they may change nothing, report it and return False."""
        if conflict := conflict_of([one.records for one in self._models]):
            self.is_refused = not self._refuse("its declared models do not fit together", conflict)
        elif self._models and (collection := (yield from self._current())) is not None:
            self.is_refused = not (yield from self._remove_ended(collection))
        return not self.is_refused

    def create(self, *, has_indexes: bool) -> Steps[None]:
        """Create an absent collection with its records, if the build of its indexes would create it without them."""
        own = next((one for one in self._models if one.records.own), None)
        if has_indexes and own is not None and (yield from self._current()) is None:
            yield from own.admission.gated(self._store)._state.catalogue.create(self._namespace)

    def note(self, document: Document) -> None:
        """Take note of a document as the migration leaves it."""
        if self._tag is not None and not self._has_base and document.get(self._tag) is None:
            self._lacks_tag = True

    def record(self) -> Steps[None]:
        """Record the tag and the names, as far as the documents have them."""
        collection = (yield from self._current()) if self._models else None
        if collection is None or self._lacks_tag:
            return
        if self._tag is not None and recorded_tag(collection.records) != self._tag:
            self._add_step(f"record the tag `{self._tag}`")
            yield from self._change(collection, add=[(TAG, "", self._tag)], remove=_of_kinds(collection))
        for one in () if self._report.is_check else self._models:
            collection = (yield from self._current()) if one.records.other_names else None
            try:
                if collection is not None and one.records.missing(collection.records):
                    yield from one.admission.settle(self._store, collection)
            except DocumentError as error:
                if not any(problem.subject == self._namespace.collection for problem in self._report.problems):
                    self._refuse("its stored names are not settled", error.what)

    def _remove_ended(self, collection: Collection) -> Steps[bool]:
        """Return whether the models may replace the records that they contradict. If so, remove these."""
        ended: list[ModelRecord] = []
        stored = recorded_tag(collection.records)
        if stored is not None and stored != self._tag:
            is_used = self._tag is None and (yield from self._has_path({}, stored))
            if is_used or not self._old_release_stopped:
                change = f"to change the tag, or to remove it after you have unset it through `raw`, {STOP_OLD_RELEASE}"
                return self._refuse(f"its tag is `{stored}`", f"declare each model with tag={stored!r}; {change}")
            ended += _of_kinds(collection) if self._tag is None else []
        for one in self._models:
            for record in one.records.contradicted(collection.records):
                _, old, new = record
                if not self._old_release_stopped or (yield from self._would_miss(one, sibling(old, new))):
                    names = f"AliasChoices({old.rpartition('.')[2]!r}, {new!r})"
                    advice = (
                        f"declare `Field(alias={new!r})`; to change the name, declare `{names}`, {STOP_OLD_RELEASE}"
                    )
                    return self._refuse(f"it stores `{old}` as `{new}`", advice)
                ended.append(record)
        for what, path, name in sorted(set(ended)):
            if what == TAG:
                self._add_step(f"remove the tag `{name}`")
            elif not self._report.steps or self._report.steps[-1].what != f"allow the name `{path}` again":
                self._add_step(f"allow the name `{path}` again")
        yield from self._change(collection, add=(yield from self._ending_names(collection)), remove=ended)
        return True

    def _ending_names(self, collection: Collection) -> Steps[list[ModelRecord]]:
        """List the records that refuse the old models while the documents lose their old names."""
        found: list[ModelRecord] = []
        for one in self._models if self._old_release_stopped and not self._report.is_check else ():
            if one.records.missing(collection.records) and (yield from one.admission.other_name(self._store)):
                names = [(path, new) for path, new in one.records.other_names if not one.records.stores(path)]
                found += [(UNSETTLED + kind, path, new) for path, new in names for kind in one.records.kinds]
        return found

    def _would_miss(self, model: Declaration[Any], path: str) -> Steps[bool]:
        """Whether a document of the model has a field at this path, and the model does not know that name."""
        if model.records.stores(path) or path in dict(model.records.other_names):
            return False
        return (yield from self._has_path(model.mapping.of_own_kind({}), path))

    def _has_path(self, filter: Document, path: str) -> Steps[bool]:
        find = partial(_has_field, path.split("."))
        return bool(
            (yield from first_finding(self._store, self._namespace, filter, [path], lambda one: find(one) or None))
        )

    def _current(self) -> Steps[Collection | None]:
        return self._store._state.catalogue.without_view(self._namespace)

    def _change(
        self, collection: Collection, *, add: Sequence[ModelRecord], remove: Sequence[ModelRecord]
    ) -> Steps[None]:
        if not self._report.is_check and (add or remove):
            yield from change_records(self._store, self._namespace, collection.id, add=add, remove=remove)

    def _add_step(self, what: str) -> None:
        self._report.steps.append(MigrationFinding("record", self._namespace.collection, what))

    def _refuse(self, what: str, detail: str) -> bool:
        self._report.problems.append(MigrationFinding("failed", self._namespace.collection, what, detail=detail))
        return False


def _of_kinds(collection: Collection) -> list[ModelRecord]:
    """List the record of the tag, and those that depend on it."""
    if recorded_tag(collection.records) is None:
        return []
    return [one for one in collection.records if one[0] == TAG or ":" in one[0]]


def _has_field(path: Sequence[str], stored: Any) -> bool:
    if not path:
        return True
    if isinstance(stored, list):
        return any(_has_field(path, one) for one in stored)
    entries = stored.items() if isinstance(stored, dict) else ()
    return any(path[0] in (name, "*") and _has_field(path[1:], one) for name, one in entries)
