"""Lets updates correct the documents that keep a declared index from being built."""

from collections.abc import Callable, Sequence
from typing import Any

from zkv.core.client.steps import Steps
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.indexes.entries import entries_of, key_value
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index, Namespace


class Repair:
    """One write while a declared index is absent. `refusal` says why it is absent.

    Inserts are refused. An update may give one document new unique values, after a query has found them unused. Two
    concurrent repairs can still choose the same value. The next build then fails again, and names that value.
    """

    def __init__(self, store: DocumentStore, namespace: Namespace, refusal: str) -> None:
        self._store = store
        self._namespace = namespace
        self._refusal = refusal
        self._wanted: list[tuple[Index, bytes, Document]] = []  # the new entries of the refused update
        self._unused: list[tuple[str, bytes, Any]] = []  # the name of an index, an entry, and the id that may take it

    def check(self, absent: Sequence[Index], before: Document | None, after: Document) -> None:
        """Raise DocumentError unless this is an update whose new unique values are known to be unused."""
        if before is not None:
            self._wanted = [
                (index, entry, after)
                for index in absent
                if index.is_unique
                for entry in entries_of(index, after).values - entries_of(index, before).values
                if (index.name, entry, after["_id"]) not in self._unused
            ]
        if before is None or self._wanted:
            raise DocumentError(self._refusal, Code.CannotCreateIndex)

    def run[T](self, write: Callable[[], Steps[T]]) -> Steps[T]:
        """Run the write. If `check` has refused values that prove to be unused, run it once more."""
        try:
            return (yield from write())
        except DocumentError as error:
            if not self._wanted or error.effect != "none":
                raise
            for index, entry, document in self._wanted:
                if (yield from self._is_used(index, key_value(index, document, entry))):
                    raise
                self._unused.append((index.name, entry, document["_id"]))
        return (yield from write())

    def _is_used(self, index: Index, values: Document) -> Steps[bool]:
        store = self._store.with_collation(index.options.get("collation", {"locale": "simple"}))
        equal = {path: {"$eq": value} for path, value in values.items()}
        return bool(
            (
                yield from store.with_expired.count(
                    self._namespace, {"$and": [equal, index.partial_filter or {}]}, limit=1
                )
            )
        )
