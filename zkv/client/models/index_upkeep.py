"""Creates the declared indexes of a typed collection when its methods need them, and guards writes without them."""

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from typing import Any, Final

from zkv.client.documents.blocking import Scope
from zkv.client.models.form import ModelForm
from zkv.client.models.index_repairs import Repair
from zkv.client.models.indexes import DeclaredIndexes
from zkv.client.models.readings import escapes
from zkv.client.models.records import ModelRecords
from zkv.core.client.steps import Steps
from zkv.core.formats import tenants
from zkv.documents.bulk_writes import Outcome, Statement
from zkv.documents.errors import Code, DocumentError, WriteConflict
from zkv.documents.store.caches.known_declarations import Declared, Status
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.first_writes import DOCUMENTS_MAX, FirstWrite
from zkv.documents.store.index_builds.declarations import Declarations, Escapes
from zkv.documents.store.index_builds.templates import Wanted, add_to_template
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.reading.unchecked_requests import without_checks
from zkv.errors import AccessDeniedError, CodecError, NotServing, OutOfDiskSpace, QuotaExceeded, ZkvError

log = logging.getLogger("zkv.models")
_LACKS_INDEX: Final = "a declared index was dropped during the write"
_READ_DOCUMENTS_MAX: Final = 200  # in a larger collection, a read builds only the indexes that it may need
CANNOT_BUILD: Final = (AccessDeniedError, CodecError, DocumentError, NotServing, OutOfDiskSpace, QuotaExceeded)


@contextmanager
def _before_write() -> Iterator[None]:
    try:
        yield
    except ZkvError as error:
        raise error.with_effect("none") from error.__cause__


def _lacks_index(error: DocumentError) -> bool:
    return _LACKS_INDEX in error.what and error.effect == "none"


def _with_repetitions(statements: Sequence[Statement], outcome: Outcome, *, ordered: bool) -> Outcome:
    """Leave the statements that have met a dropped index to be repeated, and those that an ordered one has stopped."""
    if not (places := {place for place, error in outcome.errors.items() if _lacks_index(error)}):
        return outcome
    left = [one._replace(is_alone=True) for one in statements if one.place in places]
    if ordered:
        left += [one for one in statements if one.place > max(places)]
    return outcome._replace(errors={at: one for at, one in outcome.errors.items() if at not in places}, left=left)


class IndexUpkeep:
    """The work on indexes for one call of a typed collection.

    Invariant: a document is written only to a state of the collection in which no declared index blocks. The one
    exception is a `Repair`. The `form` and the `records` are None for a collection of dicts.
    """

    _repair: Repair | None = None

    def __init__(
        self,
        scope: Scope[Any],
        store: DocumentStore,
        namespace: Namespace,
        indexes: DeclaredIndexes,
        form: ModelForm[Any] | None,
        records: ModelRecords | None = None,
    ) -> None:
        self._form, self._records = form, records
        self._store, self._client_store = store, scope.outer_store()
        self._buffer, self._is_in_transaction = scope.buffer, scope.buffer is not None
        self._namespace, self._indexes = namespace, indexes

    @property
    def counting_nulls(self) -> frozenset[str]:
        """The names of the indexes that no write of this handle may change to allow many Nones."""
        return self._indexes.counting_nulls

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
        except CANNOT_BUILD as error:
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

    def write[T](self, write: Callable[[DocumentStore], Steps[T]], inserted: int = 0) -> Steps[T]:
        """Run a write that calls `check` for each document. `inserted` is the number of documents of an insert."""
        cached = self._client_store.cached(self._namespace)
        is_prepared = cached is self._indexes.prepared or (self._indexes.is_empty and (cached or not inserted))
        try:
            if self._is_in_transaction and (not is_prepared or self._creates_tenant()):
                with _before_write():
                    is_prepared = (yield from self._prepare_inside(creates=True)) or self._indexes.is_empty
            return (yield from write(self._store) if is_prepared else self._prepare_and_write(write, inserted))
        except DocumentError as error:
            if not _lacks_index(error):
                raise
        self._client_store.forget(self._namespace)
        if self._is_in_transaction:
            raise WriteConflict(f"WriteConflict: {_LACKS_INDEX}")
        return (yield from self._prepare_and_write(write, inserted))

    def write_several(
        self,
        statements: Sequence[Statement],
        send: Callable[[DocumentStore, Sequence[Statement]], Steps[Outcome]],
        *,
        ordered: bool,
    ) -> Steps[Outcome]:
        """Do what `write` does for the inserts or updates of a bulk write.

        `write` can repeat a refused statement. So a statement runs alone if it creates the collection, is a repair, or
        has met a dropped index.
        """
        refusals: list[DocumentError] = []

        def write(store: DocumentStore) -> Steps[Outcome]:
            if len(statements) > 1 and store is self._store and self._repair is None:
                return _with_repetitions(statements, (yield from send(store, statements)), ordered=ordered)
            outcome = yield from send(store, statements[:1])
            refusals[:] = outcome.errors.values()
            if refusals:
                raise refusals[0]
            return outcome._replace(left=statements[1:])

        try:
            return (yield from self.write(write, len(statements) if statements[0].command == "insert" else 0))
        except DocumentError as error:
            if error not in refusals:
                raise
            return Outcome(errors={statements[0].place: error}, left=statements[1:])
        finally:
            self._repair = None

    @property
    def _escapes(self) -> Escapes | None:
        return None if self._form is None else partial(escapes, self._form)

    @cached_property
    def _first_write(self) -> FirstWrite:
        return FirstWrite(self._client_store, self._namespace, self._indexes.specs, self._form)

    @cached_property
    def _declarations(self) -> Declarations:
        return self._declarations_of(self._client_store)

    def _find(self) -> Steps[Collection | None]:
        """Read the collection before its creation. If a tenant lacks it, add the declarations to its template."""
        found = yield from self._first_write.find()
        if found is None and tenants.tenant_of(self._namespace.database) is not None:
            model = self._records
            wanted = Wanted(self._indexes.specs, *((model.own, (model.outline,)) if model else ()))
            with suppress(*CANNOT_BUILD):  # the creation reports it
                yield from add_to_template(self._client_store._state, self._namespace, wanted)
        return found

    def _declarations_of(self, store: DocumentStore) -> Declarations:
        return store.declared_indexes(self._namespace, self._indexes.specs, self._form, is_strict=self._form is None)

    def _creates_tenant(self) -> bool:
        named = tenants.tenant_of(self._namespace.database)
        return (
            named is not None and self._buffer is not None and self._buffer.has_written(TABLE, tenants.row_key(*named))
        )

    def _prepare_inside(self, *, creates: bool) -> Steps[bool]:
        """Return whether the collection is left to the caller's transaction, which then `creates` it if it is absent.

        That holds for a new tenant, which nobody else sees. For another tenant it holds if a conflict with a concurrent
        creation would repeat the attempt. A shared collection is created before the transaction, and outlasts an abort.
        """
        assert self._buffer is not None
        if tenants.tenant_of(self._namespace.database) is None:
            return False
        is_created = self._store._state.has_named(self._namespace)
        if not is_created and not self._creates_tenant():
            if not self._buffer.may_assume or self._client_store.cached(self._namespace) is not None:
                return False
            if (yield from without_checks(self._find())) is not None:
                return False
        if creates and (is_created or not (yield from self._first_write.create_in(self._store))):
            yield from self._build_inside()
        return True

    def _build_inside(self) -> Steps[None]:
        """Add the indexes to a collection that the transaction has created, perhaps through another handle."""
        declarations = self._declarations_of(self._store)
        collection = yield from declarations.find()
        if collection is None or any(one.blocks for one in declarations.compare(collection)):
            collection = yield from declarations.build(None, self._escapes)
        for one in declarations.compare(collection):
            if one.blocks:
                raise DocumentError(self._refusal(collection, one), Code.CannotCreateIndex)

    def _prepare_read(self, *, with_ttl: bool) -> Steps[None]:
        """Try each new index once for a client, so that a build that fails does not slow down all reads.

        An absent collection is created only for a search, which fails without its index, and for a transaction, whose
        later write would otherwise conflict with this read.

        A TTL index begins to delete documents, so only a transaction or a query with a hint builds it.
        """
        declarations = self._declarations
        if self._is_in_transaction and (yield from self._prepare_inside(creates=self._indexes.has_search)):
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
        if missing - tried and (creates or with_ttl or (yield from self._is_quick(collection))):
            try:
                yield from self._build(with_ttl=with_ttl)
            except CANNOT_BUILD:
                tried |= missing
                raise
            tried |= missing
        else:
            yield from self._warn(collection, with_ttl=with_ttl)
            self._indexes.readable = collection

    def _is_quick(self, collection: Collection) -> Steps[bool]:
        """Whether a build neither waits for another client, nor reads many documents."""
        is_idle = all(one.is_ready for one in collection.indexes)
        return is_idle and (yield from self._client_store.with_expired.count(self._namespace)) < _READ_DOCUMENTS_MAX

    def _prepare_and_write[T](self, write: Callable[[DocumentStore], Steps[T]], inserted: int) -> Steps[T]:
        collection = self._client_store.cached(self._namespace)
        with _before_write():
            is_known = collection is not None and not self._has_work(collection)
            if not is_known:
                collection = yield from self._outside(self._find())
        is_first = collection is None and not self._is_in_transaction and inserted <= DOCUMENTS_MAX
        if is_first and (done := (yield from self._first_write.commit_with(write))) is not None:
            return done[0]
        with _before_write():
            if collection is not None and is_known:
                yield from self._warn(collection)
            else:
                collection = yield from self._build_from(collection)
        blocking = [one for one in self._declarations.compare(collection) if one.blocks]
        if blocking:
            self._repair = Repair(
                self._store.in_form(self._form) if self._form else self._store,
                self._namespace,
                self._refusal(collection, blocking[0]),
            )
            return (yield from self._repair.run(lambda: write(self._store)))
        self._indexes.prepared = self._indexes.writable = collection
        return (yield from write(self._store))

    def _has_work(self, collection: Collection) -> bool:
        return any(one.blocks or one.status is Status.UNRECORDED for one in self._declarations.compare(collection))

    def _build(self, *, is_explicit: bool = False, with_ttl: bool = True) -> Steps[Collection]:
        current = yield from self._outside(self._find())
        return (yield from self._build_from(current, is_explicit=is_explicit, with_ttl=with_ttl))

    def _build_from(
        self, current: Collection | None, *, is_explicit: bool = False, with_ttl: bool = True
    ) -> Steps[Collection]:
        try:
            collection = (
                None if current else (yield from self._outside(self._first_write.commit_alone(with_ttl=with_ttl)))
            )
            created = () if collection is None else self._declarations.compare(collection)
            # A concurrent creation can have displaced the records of this one from the cache.
            if collection is None or any(one.status is Status.UNRECORDED for one in created):
                build = self._declarations.build(current, self._escapes, is_explicit=is_explicit, with_ttl=with_ttl)
                collection = yield from self._outside(build)
        finally:
            if self._is_in_transaction:
                self._store.forget(self._namespace)
        yield from self._warn(collection, with_ttl=with_ttl)
        return collection

    def _outside[T](self, steps: Steps[T]) -> Steps[T]:
        return without_checks(steps) if self._is_in_transaction else steps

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
        if declared.status is Status.REMOVED:
            reason = f"the unique rule of {declared.definition.name} now needs a field that this model lacks"
            reason += "; use the newer model, or run `zkv migrate` if this code is current"
        elif failure is None or declared.status is Status.DIFFERENT:
            reason = f"a different index is in the place of {declared.definition.name}; run `zkv migrate` to replace it"
        else:
            reason = failure.what
        return f"the declared indexes of {self._namespace} cannot be created: {reason}"
