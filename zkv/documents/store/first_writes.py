"""Creates a collection with its declared indexes by the commit of its first write (rule 102).

The creation and the write run in one transaction. It assumes that the name is still free and that the new id is unused,
so it reads nothing. If it fails, nothing was written, and the caller takes the ordinary way.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, cast

from zkv.core.client.request import CommitRequest
from zkv.core.shard.commands import Put, PutIf
from zkv.documents.errors import Code, DocumentError, WriteConflict
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.index_library_versions import for_new_collection
from zkv.documents.store.catalogue.state import attempts
from zkv.documents.store.catalogue.templates import Template
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.index_builds.declarations import Specs, records_of
from zkv.documents.store.index_builds.guard_builds import add_usual_to_empty
from zkv.documents.store.layout.collection import GUARD_FIELDS, Collection, Namespace, index_row_keys
from zkv.documents.store.layout.keys import name_key
from zkv.documents.store.layout.requests import Outcome, Steps
from zkv.documents.store.overlay import Rows
from zkv.documents.store.reading.intercepted_requests import with_answers, with_requests
from zkv.documents.store.transactions.assumptions import Assuming
from zkv.errors import ZkvError

DOCUMENTS_MAX: Final = 100  # of a first write; a larger one follows the creation, in commits without locks
_BYTES_MAX: Final = 512 * 1024  # likewise


class FirstWrite:
    """The creation of one collection. `store` is that of a client, and the other arguments are from `Declarations`."""

    def __init__(self, store: DocumentStore, namespace: Namespace, specs: Specs, form: Form | None) -> None:
        self._store = store
        self._namespace = namespace
        self._specs = specs
        self._form = form
        self._seen: Rows = {}  # by `find`
        self._versions: dict[bytes, object] = {}  # of the rows that the commit has created

    def find(self) -> Steps[Collection | None]:
        """Read the current collection. If it is absent, the creation assumes that the rows of this read stay."""
        return with_answers(self._store.current(self._namespace), self._noting_rows)

    def create_in(self, store: DocumentStore, *, with_ttl: bool = True) -> Steps[bool]:
        """Create the collection in the transaction of `store`. Returns False if that has one of this name."""
        return with_requests(self._create(store, with_ttl=with_ttl), lambda request: Assuming(request, self._seen))

    def commit_alone(self, *, with_ttl: bool = True) -> Steps[Collection | None]:
        """Create the empty collection by one commit. Returns None if that was not possible."""
        if (yield from self.commit_with(_no_write, with_ttl=with_ttl)) is None:
            return None
        return self._store.cached(self._namespace)

    def commit_with[T](
        self, write: Callable[[DocumentStore], Steps[T]], *, with_ttl: bool = True
    ) -> Steps[tuple[T] | None]:
        """Create the collection, and run the write in the same commit. Returns None if neither has taken effect.

        That happens if the write is refused or large, or if another client has created the collection.
        """
        for may_assume in (True, False):  # the assumptions also fail if a collection has had this name lately
            transaction = self._store.begin_transaction()
            transaction.may_assume, transaction.count_memory = may_assume, _require_small
            try:
                if not (yield from transaction.within(self.create_in(transaction.store, with_ttl=with_ttl))):
                    break
                result = yield from transaction.within(write(transaction.store))
            except WriteConflict:
                continue
            except DocumentError:
                break
            with suppress(WriteConflict):
                yield from with_answers(transaction.commit(), self._noting_versions)
                yield from self._cache(transaction.store.cached(self._namespace))
                return (result,)
        return None

    def _create(self, store: DocumentStore, *, with_ttl: bool) -> Steps[bool]:
        declarations = store.declared_indexes(self._namespace, self._specs, self._form)
        if not (yield from declarations.create(with_ttl=with_ttl)):
            return False
        if self._form is not None:
            yield from add_usual_to_empty(store._state, self._namespace, self._form)
        yield from declarations.find()
        store._state.catalogue.last_read.clear()  # outside the transaction, there is nothing to read yet
        return True

    def _cache(self, created: Collection | None) -> Steps[None]:
        """Give the client the committed collection. Only a commit over several shards makes it read the versions."""
        state = self._store._state
        if created is None:
            return
        recorded = state.known_declarations(created).recorded
        name, indexes = (
            self._versions.get(key) for key in (name_key(*self._namespace), *index_row_keys(created.roots))
        )
        stored: Collection | None = None
        if name and indexes:
            stored = created._replace(name_versions=(cast(int, name),), versions=(cast(int, indexes),))
            state.catalogue.remember(stored)
        else:
            with suppress(ZkvError):  # the write has taken effect, and the cache is a hint
                stored = yield from state.catalogue.current(self._namespace)
        if stored is not None and (stored.id, stored.cleared_at) == (created.id, 0):
            state.known_declarations(stored).recorded.update(recorded)

    def _noting_rows(self, request: Any) -> Steps[Any]:
        answer = yield request
        if isinstance(answer, dict):
            self._seen |= answer
        return answer

    def _noting_versions(self, request: Any) -> Steps[Any]:
        answer = yield request
        if isinstance(request, CommitRequest) and isinstance(answer, Outcome):
            pairs = zip(request.items, answer.results, strict=False)
            self._versions = {put.key: version for (_, put), version in pairs if isinstance(put, PutIf)}
        return answer


def create_like(store: DocumentStore, namespace: Namespace, like: Collection) -> Steps[None]:
    """Unless the name is taken, create an unsharded collection with the options, indexes and records of `like`."""
    records = yield from records_of(like)
    indexes = [for_new_collection(one) for one in like.indexes if one.fields != GUARD_FIELDS or not one.is_unique]

    def create(catalogue: Catalogue) -> Steps[None]:
        if (yield from catalogue.create(namespace, like.options, has_text=like.has_text, adapt=lambda _: Template())):
            new = yield from catalogue.find_or_create(namespace)
            puts = [Put(new.prefixes[0] + key, value) for key, value in records.items()]
            new = new._replace(records=like.records, text_readers=like.text_readers)
            yield from catalogue.change_indexes(new, indexes, like.next_index, also=puts)

    for _ in attempts():
        transaction = store.begin_transaction()
        with suppress(WriteConflict):
            yield from transaction.within(create(transaction.store._state.catalogue))
            yield from transaction.commit()
            return


def _no_write(_: DocumentStore) -> Steps[None]:
    yield from ()


def _require_small(size: int) -> None:
    if size > _BYTES_MAX:
        raise DocumentError("the first write is too large for the commit of the creation", Code.ExceededMemoryLimit)
