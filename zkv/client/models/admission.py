"""Lets a model use a collection only if the two agree: see `records`.

If the collection has no record yet of a field with several names, its documents are read once. Unless one of them has
another name than the model's own, that is recorded, and from then on refuses the models that would store such a name.
"""

from collections.abc import Callable
from typing import NamedTuple

from zkv.client.models.records import KEEP_NAME, STOP_OLD_RELEASE, ModelRecords, Records
from zkv.core.client.steps import Steps
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.due_records import is_of_tenant
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.model_records import behind, change_records, first_finding
from zkv.errors import AccessDeniedError, NotServing, OutOfDiskSpace, QuotaExceeded


class Admission:
    """What one model has learned about one collection."""

    def __init__(self, records: ModelRecords, namespace: Namespace) -> None:
        self.records, self.namespace = records, namespace
        self._agreed: Records | None = None
        self._searched: object = None  # the state that had no other names, if that could not be recorded
        self._last: tuple[DocumentStore, DocumentStore] | None = None

    def admits(self, collection: Collection) -> bool:
        """Whether the model may use this state of a collection without any request."""
        records = collection.records
        if records is self._agreed or collection.namespace != self.namespace:
            return True
        if self.records.disagreement(records):
            return False
        if self.records.missing(records):
            return self._searched == (collection.id, collection.versions)
        self._agreed = records
        return True

    def gated(self, store: DocumentStore) -> DocumentStore:
        """Return the store with the check of each state of the collection that it uses."""
        return behind(_Gate(self, store), store)

    def of_client(self, client_store: Callable[[], DocumentStore]) -> DocumentStore:
        """Return `gated` for a client's own store, which all its calls share."""
        store, last = client_store(), self._last
        if last is None or last[0] is not store:
            last = self._last = store, self.gated(store)
        return last[1]

    def settle(self, store: DocumentStore, collection: Collection) -> Steps[None]:
        """Record the model's names in the current collection. Raises DocumentError if the two disagree."""
        if reason := self.records.disagreement(collection.records) or (yield from self.other_name(store)):
            raise self._refusal(reason)
        missing = self.records.missing(collection.records)
        try:
            yield from change_records(store, self.namespace, collection.id, add=missing)
        except AccessDeniedError, NotServing, OutOfDiskSpace, QuotaExceeded:
            self._searched = collection.id, collection.versions
            return
        if reason := (yield from self.other_name(store)):  # another model has written between the search and the record
            yield from change_records(store, self.namespace, collection.id, remove=missing)
            raise self._refusal(reason)

    def other_name(self, store: DocumentStore) -> Steps[str]:
        """Search for a document that has another name of a field. Describe it, or return ""."""
        records, paths = self.records, [path for path, _ in self.records.other_names]
        found = yield from first_finding(
            store,
            self.namespace,
            records.mapping.of_own_kind({}),
            paths,
            lambda one: next(records.other_names_in(one), None),
        )
        if found is None:
            return ""
        advice = f"{KEEP_NAME.format(found[0])}; to change it, {STOP_OLD_RELEASE}"
        return f"a document has `{found[0]}`, but the model stores that field as `{found[1]}`; {advice}"

    def _refusal(self, reason: str) -> DocumentError:
        what = f"{self.records.mapping.model.__name__} cannot use the collection {self.namespace}: {reason}"
        return DocumentError(what, Code.IllegalOperation)


class _Gate(NamedTuple):
    """The `Gate` of a catalogue. Its own requests use the `store` without it."""

    admission: Admission
    store: DocumentStore

    def admits(self, collection: Collection) -> bool:
        return self.admission.admits(collection)

    def settle(self, collection: Collection) -> Steps[None]:
        return self.admission.settle(self.store, collection)

    def with_records(self, new: Collection) -> Collection:
        if new.namespace != self.admission.namespace:
            return new
        records = self.admission.records
        has_outline = not is_of_tenant(new) and records.mapping.tag is None  # other kinds can have any fields
        return new._replace(records=records.own | {records.outline.as_record()} if has_outline else records.own)
