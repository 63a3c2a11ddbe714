"""Documents in Python, without a gateway: `client.documents("shop").users.insert_one({"name": "ada"})`."""

import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, TypeVar

from bson import ObjectId

from zkv.client.transaction import pauses
from zkv.core.client.request import Request
from zkv.core.client.steps import Together
from zkv.documents.environment import Environment
from zkv.documents.errors import LIMITS_OF_PYTHON, Code, DocumentError, refusal_for
from zkv.documents.meter import CURRENT, Meter
from zkv.documents.methods import (
    CollectionMethods,
    DeleteResult,
    InsertManyResult,
    InsertOneResult,
    QueryBuilder,
    SortSpec,
    Spec,
    UpdateResult,
)
from zkv.documents.store.bson_codec import decode
from zkv.documents.store.collection import Namespace
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.reading.cursors import Cursor
from zkv.documents.store.requests import Steps
from zkv.documents.store.transactions.transaction import DocumentTransaction
from zkv.errors import ZkvError
from zkv.net import machine

if TYPE_CHECKING:
    from zkv.client.client import Client

C = TypeVar("C")
T = TypeVar("T")
Document = dict[str, Any]
BATCH_DOCUMENTS: Final = 1_000


def environment() -> Environment:
    """The outside world of an operation that begins now."""
    return Environment(int(machine.wall_s() * 1_000), ObjectId, machine.random)


def new_store() -> DocumentStore:
    """The document store of one client."""
    return DocumentStore(environment, runs_together=True)


class Within(NamedTuple, Generic[C]):
    """A client whose operations are part of a transaction. `running` is held by an operation of an asyncio client."""

    client: C
    transaction: DocumentTransaction
    running: AbstractAsyncContextManager[None] = nullcontext()


def run(client: "Client | Within[Client]", steps: Steps[T]) -> T:
    """Execute an operation: send each request that it yields, and return its result to it."""
    if isinstance(client, Within):
        client, steps = client.client, client.transaction.within(steps)
    token = CURRENT.set(Meter())
    try:
        request = next(steps)
        while True:
            try:
                result = _answer(client, request)
            except ZkvError as error:
                request = steps.throw(error)
            else:
                request = steps.send(result)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]  # a generator's return value has no type here
    except LIMITS_OF_PYTHON as exceeded:
        raise refusal_for(exceeded) from None
    finally:
        CURRENT.reset(token)


def _answer(client: "Client", request: Request[Any]) -> Any:
    if not isinstance(request, Together):
        return client.ask(request).result()
    futures = [client.ask(one) for one in request.requests]
    return [future.error() or future.result() for future in futures]


class Database:
    """A database. Its attributes and items are collections, which the first insert creates."""

    def __init__(self, client: "Client | Within[Client]", store: DocumentStore, name: str) -> None:
        self._client = client
        self._store = store
        self.name = name

    def __getattr__(self, name: str) -> "Collection":
        if name.startswith("_"):
            raise AttributeError(f"use database[{name!r}] for a collection with this name")
        return self[name]

    def __getitem__(self, name: str) -> "Collection":
        return Collection(self._client, self._store, Namespace(self.name, name))

    def list_collection_names(self) -> list[str]:
        """The names of the collections."""
        return [one["name"] for one in run(self._client, self._store.list_collections(self.name))]

    def create_collection(self, name: str, *, sharded: bool = False) -> "Collection":
        """Create a collection. `sharded`: its documents are spread over the shards by the hash of `_id`."""
        run(self._client, self._store.create_collection(Namespace(self.name, name), is_sharded=sharded))
        return self[name]

    def drop_collection(self, name: str) -> None:
        """Drop a collection."""
        self[name].drop()

    def transact(self, change: "Callable[[Database], T]", *, timeout_s: float = 5.0) -> T:
        """Call `change(database)` and write everything at its end. Repeat both if another write interferes.

        All operations on the database that `change` gets take effect together, or none does. `change` may be called
        several times. Returns what it returns.
        """
        if isinstance(self._client, Within):
            raise DocumentError("a transaction cannot have another one within it", Code.IllegalOperation)
        end_s = time.monotonic() + timeout_s
        for pause_s in pauses(lambda: end_s - time.monotonic()):
            time.sleep(pause_s)
            transaction = self._store.begin_transaction()
            try:
                result = change(Database(Within(self._client, transaction), transaction.store, self.name))
                run(self._client, transaction.commit())
            except Exception as error:
                if transaction.is_conflict(error):
                    continue
                raise
            return result
        raise DocumentError("other writes interfered until the timeout", Code.WriteConflict)


class Collection:
    """A collection. The methods have the names and arguments of pymongo. They raise DocumentError."""

    def __init__(self, client: "Client | Within[Client]", store: DocumentStore, namespace: Namespace) -> None:
        self._client = client
        self._store = store
        self._namespace = namespace
        self._methods = CollectionMethods(store, namespace)

    @property
    def name(self) -> str:
        """The name without that of the database."""
        return self._namespace.collection

    def insert_one(self, document: Spec) -> InsertOneResult:
        """Insert a document. It gets an `_id` if it has none."""
        return run(self._client, self._methods.insert_one(document))

    def insert_many(self, documents: Iterable[Spec], *, ordered: bool = True) -> InsertManyResult:
        """Insert documents. `ordered` False: a refused one does not stop the others."""
        return run(self._client, self._methods.insert_many(documents, ordered=ordered))

    def find(
        self,
        filter: Spec | None = None,
        projection: Spec | Sequence[str] | None = None,
        *,
        sort: SortSpec | None = None,
        skip: int = 0,
        limit: int = 0,
        hint: str | Spec | None = None,
    ) -> "FoundDocuments":
        """Iterate over the documents that match."""
        return FoundDocuments(
            self._client, self._methods, filter, projection, sort=sort, skip=skip, limit=limit, hint=hint
        )

    def find_one(
        self,
        filter: Spec | None = None,
        projection: Spec | Sequence[str] | None = None,
        *,
        sort: SortSpec | None = None,
    ) -> Document | None:
        """The first document that matches, or None."""
        return run(self._client, self._methods.find_one(filter, projection, sort))

    def update_one(
        self, filter: Spec, update: Spec | Sequence[Spec], *, upsert: bool = False, array_filters: Sequence[Spec] = ()
    ) -> UpdateResult:
        """Change the first document that matches. `upsert`: insert one if none does."""
        steps = self._methods.update(filter, update, multi=False, upsert=upsert, array_filters=array_filters)
        return run(self._client, steps)

    def update_many(
        self, filter: Spec, update: Spec | Sequence[Spec], *, upsert: bool = False, array_filters: Sequence[Spec] = ()
    ) -> UpdateResult:
        """Change all documents that match, each on its own."""
        steps = self._methods.update(filter, update, multi=True, upsert=upsert, array_filters=array_filters)
        return run(self._client, steps)

    def replace_one(self, filter: Spec, replacement: Spec, *, upsert: bool = False) -> UpdateResult:
        """Replace the first document that matches. It keeps its `_id`."""
        return run(self._client, self._methods.replace_one(filter, replacement, upsert=upsert))

    def delete_one(self, filter: Spec) -> DeleteResult:
        """Delete the first document that matches."""
        return run(self._client, self._methods.delete(filter, limit=1))

    def delete_many(self, filter: Spec) -> DeleteResult:
        """Delete all documents that match."""
        return run(self._client, self._methods.delete(filter, limit=0))

    def find_one_and_update(
        self,
        filter: Spec,
        update: Spec | Sequence[Spec],
        *,
        sort: SortSpec | None = None,
        upsert: bool = False,
        return_document: bool = False,
    ) -> Document | None:
        """Change a document and return it as it was; `return_document` True: as it is afterwards."""
        steps = self._methods.find_one_and_change(filter, sort, update=update, upsert=upsert, new=return_document)
        return run(self._client, steps)

    def find_one_and_delete(self, filter: Spec, *, sort: SortSpec | None = None) -> Document | None:
        """Delete a document and return it."""
        return run(self._client, self._methods.find_one_and_change(filter, sort, remove=True))

    def count_documents(self, filter: Spec, *, skip: int = 0, limit: int = 0) -> int:
        """The number of documents that match. With an empty filter, it is known without reading them."""
        return run(self._client, self._methods.count_documents(filter, skip=skip, limit=limit))

    def distinct(self, key: str, filter: Spec | None = None) -> list[Any]:
        """The different values of a field."""
        return run(self._client, self._methods.distinct(key, filter))

    def aggregate(self, pipeline: Sequence[Spec]) -> Iterator[Document]:
        """Iterate over the results of a pipeline."""
        cursor = run(self._client, self._methods.aggregate(pipeline))
        return _Results(self._client, cursor)

    def create_index(self, keys: SortSpec, **options: Any) -> str:
        """Create an index, such as "name" or [("name", 1), ("age", -1)], and wait until it is ready. Returns its name.

        `options`: `unique`, `sparse`, `expireAfterSeconds`, `partialFilterExpression`, `name`.
        """
        return run(self._client, self._methods.create_index(keys, **options))

    def drop_index(self, index: SortSpec) -> None:
        """Drop an index by its name or its fields."""
        run(self._client, self._methods.drop_index(index))

    def index_information(self) -> dict[str, Document]:
        """The indexes by name."""
        return {index["name"]: index for index in run(self._client, self._methods.list_indexes())}

    def drop(self) -> None:
        """Drop the collection."""
        run(self._client, self._methods.drop())


class FoundDocuments(QueryBuilder):
    """The documents that a query finds, read in batches."""

    def __init__(
        self, client: "Client | Within[Client]", methods: CollectionMethods, *query: Any, **options: Any
    ) -> None:
        super().__init__(methods, query, options)
        self._client = client
        self._found: Iterator[Document] | None = None

    def to_list(self) -> list[Document]:
        """All documents that were not returned yet."""
        return list(self)

    def __iter__(self) -> Iterator[Document]:
        return self

    def __next__(self) -> Document:
        if self._found is None:
            self._found = _Results(self._client, run(self._client, self.begin()))
        return next(self._found)


class _Results:
    """The documents of a cursor. After an error it has lost its place, so each later use raises the error again."""

    def __init__(self, client: "Client | Within[Client]", cursor: Cursor) -> None:
        self._client = client
        self._cursor = cursor
        self._batch: deque[bytes] = deque()
        self._error: BaseException | None = None

    def __iter__(self) -> Iterator[Document]:
        return self

    def __next__(self) -> Document:
        if self._error is not None:
            raise self._error
        try:
            while not self._batch and not self._cursor.is_exhausted:
                self._batch.extend(run(self._client, self._cursor.next_batch(BATCH_DOCUMENTS)))
        except BaseException as error:
            self._error = error
            raise
        if not self._batch:
            raise StopIteration
        return decode(self._batch.popleft())
