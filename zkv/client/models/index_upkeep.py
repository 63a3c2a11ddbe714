"""Creates the declared indexes of a typed collection when its methods need them, and guards writes without them."""

import logging
from collections.abc import Callable
from functools import cached_property
from typing import Any, Final, TypeVar

from zkv.client.documents import Scope
from zkv.client.models.index_repairs import Repair
from zkv.client.models.indexes import DeclaredIndexes
from zkv.core.client.steps import Steps
from zkv.documents.errors import Code, DocumentError, WriteConflict
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.known_declarations import Declared, Status
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.index_builds.declarations import Declarations
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.reading.unchecked_requests import outside_transaction
from zkv.errors import AccessDeniedError, CodecError, OutOfDiskSpace, QuotaExceeded, ZkvError

T = TypeVar("T")
log = logging.getLogger("zkv.models")
_LACKS_INDEX: Final = "a declared index was dropped during the write"
_CANNOT_BUILD: Final = (AccessDeniedError, CodecError, DocumentError, OutOfDiskSpace, QuotaExceeded)


class IndexUpkeep:
    """The work on indexes for one call of a typed collection.

    Invariant: a document is written only to a state of the collection in which no declared index blocks. The one
    exception is a `Repair`. The `form` is None for a collection with the option `as_stored`.
    """

    _repair: Repair | None = None

    def __init__(
        self, scope: Scope[Any], store: DocumentStore, namespace: Namespace, indexes: DeclaredIndexes, form: Form | None
    ) -> None:
        self._form = form
        self._store, self._client_store = store, scope.outer_store()
        self._is_in_transaction = scope.buffer is not None
        self._namespace, self._indexes = namespace, indexes

    def ensure(self) -> Steps[None]:
        """Create the declared indexes, except those that a migration has removed. Raises DocumentError."""
        if self._indexes.is_empty:
            return
        collection = yield from self._build(is_explicit=True)
        failures = self._declarations.known(collection).failures
        for one in self._declarations.compare(collection):
            if one.status is Status.DIFFERENT or (one.status is not Status.PRESENT and one.fingerprint in failures):
                raise DocumentError(self._refusal(collection, one), Code.CannotCreateIndex)

    def before_read(self, has_hint: bool = False) -> Steps[None]:
        """Create the new indexes if that is possible. A read or delete also works without them."""
        is_prepared = self._client_store.cached(self._namespace) is self._indexes.readable
        if self._indexes.is_empty or (is_prepared and not has_hint):
            return
        try:
            yield from self._prepare_read(with_ttl=has_hint or self._is_in_transaction)
        except _CANNOT_BUILD as error:
            log.info("cannot create the declared indexes of %s: %s", self._namespace, error)

    def check(self, collection: Collection, before: Document | None, after: Document) -> None:
        """Raise DocumentError if this state of the collection must not take the document."""
        if self._indexes.is_empty or collection is self._indexes.writable:
            return
        blocking = [one.definition for one in self._declarations.compare(collection) if one.blocks]
        if not blocking:
            self._indexes.writable = collection
        elif self._repair is not None:
            self._repair.check(blocking, before, after)
        else:
            raise DocumentError(_LACKS_INDEX, Code.IndexNotFound)

    def write(self, write: Callable[[], Steps[T]]) -> Steps[T]:
        """Run a write that calls `check` for each document."""
        is_prepared = self._indexes.is_empty or self._client_store.cached(self._namespace) is self._indexes.prepared
        try:
            return (yield from write() if is_prepared else self._prepare_and_write(write))
        except DocumentError as error:
            if _LACKS_INDEX not in error.what or error.effect != "none":
                raise
        self._client_store.forget(self._namespace)
        if self._is_in_transaction:
            raise WriteConflict(f"WriteConflict: {_LACKS_INDEX}")
        return (yield from self._prepare_and_write(write))

    @cached_property
    def _declarations(self) -> Declarations:
        return self._client_store.declared_indexes(
            self._namespace, self._indexes.specs, self._form, is_strict=self._form is None
        )

    def _prepare_read(self, *, with_ttl: bool) -> Steps[None]:
        """Try each new index once for a client, so that a build that fails does not slow down all reads.

        An absent collection is created only for a search, which fails without its index, and for a transaction, whose
        later write would otherwise conflict with this read.

        A TTL index begins to delete documents, so only a transaction or a query with a hint builds it.
        """
        declarations = self._declarations
        if not self._indexes.are_built_by_reads and not self._is_in_transaction:
            return
        creates = self._is_in_transaction or self._indexes.has_search
        if not creates and self._indexes.was_absent and self._client_store.cached(self._namespace) is None:
            return  # the read itself looks for the collection
        collection = yield from self._outside(declarations.find())
        self._indexes.was_absent = collection is None
        if collection is None:
            if creates:
                yield from self._build(with_ttl=with_ttl)
            return
        tried = declarations.known(collection).tried_for_reads
        absent = [one for one in declarations.compare(collection) if one.status is Status.MISSING]
        missing = {one.fingerprint for one in absent if with_ttl or not one.expires}
        if missing - tried:
            try:
                yield from self._build(with_ttl=with_ttl)
            except _CANNOT_BUILD:
                tried |= missing
                raise
            tried |= missing
        else:
            yield from self._warn(collection, with_ttl=with_ttl)
            self._indexes.readable = collection

    def _prepare_and_write(self, write: Callable[[], Steps[T]]) -> Steps[T]:
        collection = self._client_store.cached(self._namespace)
        try:
            if collection is None or self._has_work(collection):
                collection = yield from self._build()
            else:
                yield from self._warn(collection)
        except ZkvError as error:
            raise error.with_effect("none") from error.__cause__  # the write has not begun
        blocking = [one for one in self._declarations.compare(collection) if one.blocks]
        if blocking:
            self._repair = Repair(self._store, self._namespace, self._refusal(collection, blocking[0]))
            return (yield from self._repair.run(write))
        self._indexes.prepared = self._indexes.writable = collection
        return (yield from write())

    def _has_work(self, collection: Collection) -> bool:
        return any(one.blocks or one.status is Status.UNRECORDED for one in self._declarations.compare(collection))

    def _build(self, *, is_explicit: bool = False, with_ttl: bool = True) -> Steps[Collection]:
        try:
            collection = yield from self._outside(self._declarations.build(is_explicit=is_explicit, with_ttl=with_ttl))
        finally:
            if self._is_in_transaction:
                self._store.forget(self._namespace)
        yield from self._warn(collection, with_ttl=with_ttl)
        return collection

    def _outside(self, steps: Steps[T]) -> Steps[T]:
        return outside_transaction(steps) if self._is_in_transaction else steps

    def _warn(self, collection: Collection, *, with_ttl: bool = True) -> Steps[None]:
        for one in (yield from self._outside(self._declarations.new_differences(collection, with_ttl=with_ttl))):
            log.warning(
                "the %s %s of %s is absent or differs from its declaration; if this code is current, run `zkv migrate`",
                "unique index" if one.definition.is_unique else "index",
                one.definition.name,
                self._namespace,
            )

    def _refusal(self, collection: Collection, declared: Declared) -> str:
        failure = self._declarations.known(collection).failures.get(declared.fingerprint)
        if failure is None or declared.status is Status.DIFFERENT:
            reason = f"a different index is in the place of {declared.definition.name}; run `zkv migrate` to replace it"
        else:
            reason = f"{failure.what}, and call ensure_indexes"
        return f"the declared indexes of {self._namespace} cannot be created: {reason}"
