"""Creates the declared indexes of a typed collection when its methods need them."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, TypeVar

from zkv.client.documents import Scope
from zkv.client.models.indexes import DeclaredIndexes, FailedBuild
from zkv.core.client.steps import Steps
from zkv.documents.errors import Code, DocumentError, WriteConflict
from zkv.documents.methods import (
    CollectionMethods,
)
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.reading.unchecked_requests import outside_transaction
from zkv.errors import AccessDeniedError, ZkvError
from zkv.net.clock import now_ms

T = TypeVar("T")
_BUILD_PAUSE_MS: Final = 10_000
_LACKS_INDEX: Final = "a declared index was dropped during the write"


class IndexUpkeep:
    """Invariant: a document is written only to a state of the collection that has the declared indexes."""

    def __init__(self, scope: Scope[Any], store: DocumentStore, namespace: Namespace, indexes: DeclaredIndexes) -> None:
        self._store, self._client_store = store, scope.client_store()
        self._is_in_transaction = scope.buffer is not None
        self._namespace, self._indexes = namespace, indexes

    def ensure(self) -> Steps[None]:
        """Create the declared indexes, outside any transaction."""
        if not self._indexes.specs:
            return
        creation = CollectionMethods(self._client_store, self._namespace).create_indexes(self._indexes.specs)
        self._indexes.failure = None
        try:
            yield from outside_transaction(creation) if self._is_in_transaction else creation
        except WriteConflict:
            raise
        except DocumentError as error:  # the caller would take a duplicate key for that of its own document
            what = f"the declared indexes of {self._namespace} cannot be created: {error.what}"
            what += "; delete the duplicates or drop the differing index, and call ensure_indexes"
            self._indexes.failure = FailedBuild(what, self._client_store, now_ms() + _BUILD_PAUSE_MS)
            raise DocumentError(what, Code.CannotCreateIndex) from error
        finally:
            if self._is_in_transaction:
                self._store.forget(self._namespace)

    def before_drop(self) -> None:
        """Forget a failed build, because its cause goes with the collection."""
        self._indexes.failure = None

    def before_read(self) -> Steps[None]:
        """Create the indexes for a transaction. Their creation at a later write would conflict with this read."""
        if self._is_in_transaction:
            with suppress(AccessDeniedError, DocumentError):
                yield from self._create_missing_indexes()

    def check(self, collection: Collection, before: Document | None, after: Document) -> None:
        """Raise DocumentError if this state of the collection must not take the document."""
        if not self._indexes.are_in(collection):
            raise DocumentError(_LACKS_INDEX, Code.IndexNotFound)

    def write(self, write: Callable[[], Steps[T]]) -> Steps[T]:
        """Run a write that calls `check` for each document."""
        yield from self._create_missing_indexes()
        try:
            return (yield from write())
        except DocumentError as error:
            if _LACKS_INDEX not in error.what or error.effect != "none":
                raise
        self._client_store.forget(self._namespace)
        if self._is_in_transaction:
            raise WriteConflict(f"WriteConflict: {_LACKS_INDEX}")
        yield from self._create_missing_indexes()
        return (yield from write())

    def _create_missing_indexes(self) -> Steps[None]:
        cached, failure = self._client_store.cached(self._namespace), self._indexes.failure
        if self._indexes.are_in(cached):
            return
        if failure is not None and failure.store is self._client_store and now_ms() < failure.until_ms:
            raise DocumentError(failure.what, Code.CannotCreateIndex)
        try:
            yield from self.ensure()
        except ZkvError as error:
            raise error.with_effect("none") from error.__cause__  # the write has not begun
