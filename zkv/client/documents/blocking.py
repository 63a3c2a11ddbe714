"""Documents in Python, without a gateway: `client.documents("shop").users.insert_one({"name": "ada"})`.

The methods are defined in `zkv.documents.methods`.
"""

import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import copy
from functools import partial, wraps
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Concatenate, Final, NamedTuple, cast, get_args

from bson import ObjectId

from zkv.client import guards, runners
from zkv.client.documents.copies import new_copies
from zkv.client.documents.declared_models import DeclaredModels
from zkv.client.documents.searches import SearchResults, of_dicts, with_text
from zkv.client.documents.slow_query_log import log_slow_query
from zkv.client.documents.thread_metering import ThreadMeter
from zkv.client.documents.watchers import Watcher, checked_timeout
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import Ask
from zkv.client.shared_methods import defined_by
from zkv.client.tenants.context import ENTRIES, tenants_in
from zkv.client.tenants.joins import Joins
from zkv.client.tracing import TracedCall, is_on
from zkv.client.transactions.blocking import Transaction, require_no_generator, transact
from zkv.client.transactions.plain_reads import note_plain_read
from zkv.client.transactions.plain_writes import RUNS, outside_transaction, refuse_plain_write
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.durations import Duration
from zkv.core.client.steps import Steps, mark_awaited
from zkv.core.client.transactions.hot_rows import of_kind
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats.tenant_spellings import stored_database
from zkv.core.formats.tenants import SEPARATOR
from zkv.documents.callers import compare_by
from zkv.documents.environment import Environment
from zkv.documents.errors import LIMITS_OF_PYTHON, Code, DocumentError, refusal_for
from zkv.documents.meter import CURRENT
from zkv.documents.methods import (
    CollationSpec,
    CollectionMethods,
    CursorReader,
    Projection,
    QueryBuilder,
    SortSpec,
    Spec,
    argument_check,
)
from zkv.documents.python_types import DEFAULT_TYPES, PythonTypes
from zkv.documents.slow_queries import SlowQuery
from zkv.documents.store.catalogue.catalogue import ON_OPEN
from zkv.documents.store.copies.pool import Copies
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.index_builds.awaited_ttls import DeclaredTtls
from zkv.documents.store.joined_documents import join
from zkv.documents.store.layout.bson_codec import Document as Document
from zkv.documents.store.layout.bson_codec import decode
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.queries.id_cursor import IdRead
from zkv.documents.store.reading.paging import Page
from zkv.errors import AccessDeniedError, InvalidRequest, ZkvError
from zkv.net import machine

if TYPE_CHECKING:
    from zkv.client.models.blocking import CollectionOpener, TypedCollection
    from zkv.client.transactions.aio import AsyncTransaction

# The methods of databases and collections that a caller may use beside a transaction. A pipeline checks its last stage.
_READS: Final = frozenset({"find", "find_one", "count_documents", "distinct", "aggregate", "watch", "search"})
_WITHOUT_DOCUMENTS: Final = frozenset({"index_information", "list_collection_names", "ensure_indexes"})
compare_by(ENTRIES, tenants_in)


def environment(report_slow: Callable[[SlowQuery], None] | None = None) -> Environment:
    """Return the time, and the sources of ids, random numbers and temporary files, for an operation that begins now."""
    return Environment(int(machine.wall_s() * 1_000), ObjectId, machine.random, machine.temporary_file, report_slow)


def new_store() -> DocumentStore:
    """Create the DocumentStore through which one client runs its operations on documents in this process."""
    return DocumentStore(environment, runs_together=True)


def application_store(timeout_s: float = 5.0, copies: Copies | None = None) -> DocumentStore:
    """Create the store of a client with this timeout. It has copies, logs slow queries, and uses the cluster's time."""
    time, copies = ClusterTime(surroundings()), copies or new_copies(timeout_s)
    store = DocumentStore(partial(environment, log_slow_query), runs_together=True, time=time, copies=copies)
    store.share_with_apps()
    return store


class Scope[A: Callable[..., Any]](NamedTuple):
    """The context in which document operations run: a client, or one attempt of a transaction.

    `ask` submits requests, and `client_store` returns the client's document store. In a transaction, `buffer` is that
    of the attempt, and `run_joined` runs an operation in it. Only the collections of apps have `add_migration`,
    and `per_tenant`, which is `Declarations.per_tenant`. The operations keep to `tenant`. Only a pipeline has `joins`.
    The collections of apps hide expired documents, also by their declared `ttls`, unless the scope `is_raw`.
    While tracing is on, each call of a collection has a scope of its own with the `call`, and its cursor keeps that.
    """

    ask: A
    client_store: Callable[[], DocumentStore]
    types: PythonTypes = DEFAULT_TYPES
    buffer: TransactionBuffer | None = None
    run_joined: Callable[[Steps[Any]], Any] | None = None
    add_migration: Callable[[Spec, Callable[..., Any]], None] | None = None
    models: DeclaredModels | None = None
    tenant: Tenant | None = None
    per_tenant: Mapping[str, bool] | None = None
    is_raw: bool = False
    ttls: DeclaredTtls | None = None
    joins: Joins | None = None
    call: TracedCall | None = None

    def store(self) -> DocumentStore:
        """Return the store for an operation that begins now. Raises InvalidRequest if the transaction has ended."""
        store = self.client_store() if self.buffer is None else join(self.buffer, self.client_store()).store
        if self.per_tenant is not None:
            store = store.of_app.with_expired if self.is_raw else store.of_app
            if self.ttls is not None:
                store = store.declaring(self.ttls)
        if self.joins is not None:
            store = store.joining(self.joins.database_of)
        return store if self.tenant is None else store.in_tenant(self.tenant)

    def for_pipeline(self, database: str) -> "Scope[A]":
        """Return the scope of a pipeline that begins now, which can read both shared collections and a tenant's."""
        if self.per_tenant is None or not any(list(self.per_tenant.values())):
            return self
        joins = Joins(self.per_tenant, database, self.tenant)
        return self._replace(tenant=joins.tenant, joins=joins)

    def outer_store(self) -> DocumentStore:
        """Return the store for an operation that is no part of the transaction, if there is one."""
        store = self.client_store()
        if self.per_tenant is not None:
            store = store.of_app.with_expired if self.is_raw else store.of_app
            if self.ttls is not None:
                store = store.declaring(self.ttls)
        return store if self.tenant is None else store.in_tenant(self.tenant)

    def raw(self, types: PythonTypes) -> "Scope[A]":
        """Return the scope of a typed collection's `raw`, which sees what is stored."""
        return self._replace(types=types, is_raw=True, ttls=None)

    def in_this_process(self) -> "Scope[A]":
        """Return a copy of the scope that raises Forked in a forked child. Cursors use it."""
        return self._replace(ask=guards.in_this_process(self.ask))

    def within(self, txn: "Transaction | AsyncTransaction") -> "Scope[A]":
        """Return the scope of a transaction, whose operations use that transaction's client and timeout."""
        txn._admit(self.ask)
        joined = join(txn._buffer, self.client_store())
        ask: Any = txn._ask

        def run_joined(steps: "Steps[Any]") -> Any:  # without quotes, each call would build the type
            return txn._run(ask, joined.within(txn._buffer, steps), txn._timeout_s)

        return Scope(
            self.ask,
            self.client_store,
            self.types,
            txn._buffer,
            run_joined,
            None,
            self.models,
            self.tenant,
            self.per_tenant,
            self.is_raw,
            self.ttls,
        )

    def id_read(self, namespace: Namespace, filter: object) -> IdRead | None:
        """The one read that usually answers `find_one(filter)`, without a cursor or a meter, or None."""
        if type(filter) is not dict or self.buffer is not None or self.types.has_options:
            return None
        try:
            return self.outer_store().id_read(namespace, filter)
        except LIMITS_OF_PYTHON as exceeded:
            raise refusal_for(exceeded) from None

    def refuse_plain_write(self) -> None:
        """Raise InvalidRequest if the caller is inside a transaction, and this scope is no part of one."""
        if self.buffer is None:
            refuse_plain_write(self.ask)

    @contextmanager
    def noting_reads(self) -> Iterator[None]:
        """The block of a plain operation inside a transaction. Each collection that it opens counts as read."""
        token = ON_OPEN.set(partial(note_plain_read, self.ask))
        try:
            yield
        finally:
            with suppress(ValueError):  # the garbage collector closes a coroutine in any context
                ON_OPEN.reset(token)

    def require_no_transaction(self) -> None:
        """Raise DocumentError if this is the scope of a transaction."""
        if self.buffer is not None:
            raise DocumentError("transactions cannot be nested", Code.IllegalOperation)


def require_kind(txn: object, kind: type) -> None:
    """Raise InvalidRequest unless the argument of `within` is a transaction of this class."""
    if not isinstance(txn, kind):
        raise InvalidRequest(f"within needs a transaction of the same kind of client, not {type(txn).__name__}")


def run[T](ask: Ask, steps: Steps[T], timeout_s: Duration | None = None) -> T:
    """Run the steps of an operation on documents in this thread, and return its result.

    If the operation exceeds a limit of Python, such as the depth of recursion, this raises DocumentError.
    """
    token = CURRENT.set(ThreadMeter())
    try:
        return runners.run(ask, steps, timeout_s)
    except LIMITS_OF_PYTHON as exceeded:
        raise refusal_for(exceeded) from None
    finally:
        CURRENT.reset(token)


def strict[F: Callable[..., Any]](method: F) -> F:
    """Decorate a method so that it raises UnsupportedArgument for each argument of pymongo that zkv lacks.

    A method that writes also refuses a plain write inside a transaction. One that reads no document runs outside it.
    """
    check, is_write = argument_check(method), method.__name__ not in _READS

    @wraps(method)
    def checked(self: Any, *args: Any, **kwargs: Any) -> Any:
        check(args, kwargs)
        if is_write and RUNS.get():
            self._scope.refuse_plain_write()
        if is_on() and isinstance(self, TakesMigrations):
            self = copy(self)
            self._scope = self._scope._replace(call=self._traced_call(method.__name__))
        return method(self, *args, **kwargs)

    @wraps(method)
    async def checked_async(self: object, *args: Any, **kwargs: Any) -> Any:
        return await checked(self, *args, **kwargs)

    wrapper = checked_async if inspect.iscoroutinefunction(method) else checked
    return cast(F, _outside(wrapper) if method.__name__ in _WITHOUT_DOCUMENTS else wrapper)


def _outside(method: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(method)
    async def awaited(*args: Any, **kwargs: Any) -> Any:
        with outside_transaction():
            return await method(*args, **kwargs)

    return awaited if inspect.iscoroutinefunction(method) else outside_transaction()(method)


def like[F: Callable[..., Any]](source: Callable[..., Any], method: F) -> F:
    """Give `method`, which runs `source` of CollectionMethods, the name, docstring and signature of `source`."""
    return strict(defined_by(source, method, get_args(inspect.signature(source).return_annotation)[-1]))


class TakesMigrations[A: Callable[..., Any]]:
    """The base of all collections, typed or not."""

    _scope: Scope[A]
    _namespace: Namespace

    def _traced_call(self, operation: str) -> TracedCall:
        """A tenant's name is data, so the span names only the app."""
        database, collection = self._namespace
        return TracedCall(operation, str(database).partition(SEPARATOR)[0], collection)

    def migration[F: Callable[..., Any]](self, filter: Spec) -> Callable[[F], F]:
        """Return a decorator for a function that `App.migrate` calls with each document that matches `filter`.

        The function changes the dict so that it no longer matches. Both have the stored names, and Python values.
        """
        add = self._scope.add_migration
        if add is None:
            raise InvalidRequest("a migration belongs to an app", advice="use the handle that `app.collection` returns")
        if not isinstance(filter, Mapping):
            raise InvalidRequest("a migration needs a filter", advice='write `migration({"name": {"$exists": False}})`')

        def decorate(function: F) -> F:
            add(filter, function)
            return function

        return decorate


class CollectionAttributes[A: Callable[..., Any]](TakesMigrations[A]):
    """The base of Collection and AsyncCollection, with the attributes that need no request.

    `methods_in` makes its methods for a scope, if they are not the usual ones.
    """

    def __init__(
        self, scope: Scope[A], namespace: Namespace, methods_in: Callable[[Scope[A]], CollectionMethods] | None = None
    ) -> None:
        self._methods_in = methods_in
        self._scope = scope
        self._namespace = namespace

    @property
    def name(self) -> str:
        """The name of the collection, without the name of its database."""
        return self._namespace.collection

    @property
    def _methods(self) -> CollectionMethods:
        if self._methods_in is not None:
            return self._methods_in(self._scope)
        return CollectionMethods(self._scope.store(), self._namespace, self._scope.types)

    def _id_read(self, filter: object) -> IdRead | None:
        return self._scope.id_read(self._namespace, filter)

    def _pipeline_reader(self, pipeline: Sequence[Spec], collation: CollationSpec) -> CursorReader:
        joining = CollectionAttributes(
            self._scope.for_pipeline(self._namespace.database), self._namespace, self._methods_in
        )

        def begin(**options: Any) -> Steps[Any]:
            if RUNS.get() and not options.get("explains") and _stores_results(pipeline):
                self._scope.refuse_plain_write()
            return joining._methods.aggregate(pipeline, collation=collation, **options)

        return CursorReader(begin, self._scope.types)

    def _found(self, content: bytes) -> Document:
        return decode(content)


def _stores_results(pipeline: object) -> bool:
    last = pipeline[-1] if isinstance(pipeline, Sequence) and pipeline else None
    return isinstance(last, Mapping) and ("$out" in last or "$merge" in last)


class Database:
    """A database of documents. Its attributes and items are collections, which the first insert creates."""

    def __init__(self, scope: Scope[Ask], name: str) -> None:
        self._scope = scope
        self.name = stored_database(name) if isinstance(name, str) else name

    def __getattr__(self, name: str) -> "Collection":
        if name.startswith("_"):
            raise AttributeError(f"use database[{name!r}] for a collection with this name")
        return self[name]

    def __getitem__(self, name: str) -> "Collection":
        return Collection(self._scope, Namespace(self.name, name))

    @property
    def collection(self) -> "CollectionOpener":
        """Opens a collection as `App.collection` does: `database.collection("orders", Order, indexes=["email"])`."""
        from zkv.client.models.blocking import CollectionOpener

        return CollectionOpener(self._scope, Namespace(self.name, "collection"))

    @strict
    def list_collection_names(self) -> list[str]:
        """Return the names of the collections."""
        return [one["name"] for one in _run(self._scope, self._scope.store().list_collections(self.name))]

    @strict
    def create_collection(self, name: str, *, sharded: bool = False) -> "Collection":
        """Create and return a collection. `sharded`: spread its documents over the shards by the hash of `_id`."""
        _run(self._scope, self._scope.store().create_collection(Namespace(self.name, name), is_sharded=sharded))
        return self[name]

    @strict
    def drop_collection(self, name: str) -> None:
        """Drop a collection with its documents and indexes, if it exists."""
        self[name].drop()

    def within(self, txn: Transaction) -> "Database":
        """Return this database in a transaction: `shop.within(txn).orders.insert_one(order)`.

        Its operations commit together with the transaction's rows, jobs and other databases.
        """
        return Database(_within(self._scope, txn), self.name)

    def transact[T](self, change: "Callable[[Database], T]", *, timeout_s: Duration = 5.0) -> T:
        """Call `change(database)` in a transaction and commit; repeat both if another write interferes.

        All operations on the database that `change` gets take effect together, or none does. `change` may be called
        several times, and the result of its last call is returned. After `timeout_s`, the call raises a DocumentError
        (WriteConflict) that is also a Conflict. It raises InvalidRequest if the synchronous client gets an async
        function, or the asyncio client one that is not async.
        """
        self._scope.require_no_transaction()
        require_no_generator(change)

        def attempt(txn: Transaction) -> T:
            txn._timeout_s = None  # each request has the client's timeout
            return change(self.within(txn))

        return transact(self._scope.ask, of_kind(attempt, change), timeout_s, self._scope.client_store().hot_rows)


def _within(scope: Scope[Ask], txn: Transaction) -> Scope[Ask]:
    require_kind(txn, Transaction)
    txn._run = run
    return scope.within(txn)


def _run[T](scope: Scope[Ask], steps: Steps[T]) -> T:
    if scope.call is not None:
        with scope.call.span():
            return _run(scope._replace(call=None), steps)
    try:
        if scope.run_joined is not None:
            return cast(T, scope.run_joined(steps))
        if not RUNS.get():
            return run(scope.ask, steps)
        with scope.noting_reads():
            return run(scope.ask, steps)
    except AccessDeniedError:
        scope.client_store().access_denied()
        raise


def _blocking[**P, T](
    source: Callable[Concatenate[CollectionMethods, P], Steps[T]],
) -> Callable[Concatenate["Collection", P], T]:
    steps_of: Callable[[CollectionMethods], Callable[P, Steps[T]]] = attrgetter(source.__name__)

    def method(self: "Collection", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return _run(self._scope, steps_of(self._methods)(*args, **kwargs))

    return like(source, method)


def _by_id_first[F: Callable[..., Any]](general: F) -> F:
    """Let `find_one` try `_id_read`. Its general steps continue after anything but a whole answer."""

    @wraps(general)
    def find_one(self: "Collection | TypedCollection[Any]", *args: Any, _in_span: bool = False, **kwargs: Any) -> Any:
        if kwargs or len(args) != 1 or (read := self._id_read(args[0])) is None:
            return general(self, *args, **kwargs)
        if is_on() and not _in_span:
            with self._traced_call("find_one").span():
                return find_one(self, *args, _in_span=True)
        if RUNS.get():
            note_plain_read(self._scope.ask, read._collection.namespace)
        guards.check_may_wait()
        mark_awaited((read.request,))
        outcome: Any
        try:
            outcome = self._scope.ask(read.request).result()
        except ZkvError as error:
            outcome = error
        else:
            if (batch := read.checked_batch(outcome)) is not None:
                return self._found(batch[0]) if batch else None
        return _run(self._scope, read.continued(self._methods.find_one(*args), outcome))

    return cast(F, find_one)


class Collection(CollectionAttributes[Ask]):
    """A collection of documents. The methods have the names of pymongo's, and their most common arguments.

    Any other argument raises UnsupportedArgument. A refused operation raises DocumentError with MongoDB's `code`.
    """

    insert_one = _blocking(CollectionMethods.insert_one)
    insert_many = _blocking(CollectionMethods.insert_many)
    find_one = _by_id_first(_blocking(CollectionMethods.find_one))
    update_one = _blocking(CollectionMethods.update_one)
    update_many = _blocking(CollectionMethods.update_many)
    replace_one = _blocking(CollectionMethods.replace_one)
    delete_one = _blocking(CollectionMethods.delete_one)
    delete_many = _blocking(CollectionMethods.delete_many)
    bulk_write = _blocking(CollectionMethods.bulk_write)
    find_one_and_update = _blocking(CollectionMethods.find_one_and_update)
    find_one_and_delete = _blocking(CollectionMethods.find_one_and_delete)
    count_documents = _blocking(CollectionMethods.count_documents)
    distinct = _blocking(CollectionMethods.distinct)
    create_index = _blocking(CollectionMethods.create_index)
    drop_index = _blocking(CollectionMethods.drop_index)
    index_information = _blocking(CollectionMethods.index_information)
    drop = _blocking(CollectionMethods.drop)

    def within(self, txn: Transaction) -> "Collection":
        """Return this collection in a transaction: `orders.within(txn).insert_one(order)`."""
        return Collection(_within(self._scope, txn), self._namespace, self._methods_in)

    @strict
    def watch(self, *, after: str | None = None, timeout_s: Duration | None = None) -> Watcher[Document]:
        """Return an iterator over the changes of the documents from now on, or behind the token `after`.

        It ends when no change has come for `timeout_s`. It raises HistoryGone if changes are lost or the collection is
        dropped, and NoSuchTenant if its tenant is. A token of another collection or tenant raises InvalidWatchToken.
        """
        time_s = checked_timeout(timeout_s, is_in_transaction=self._scope.buffer is not None)
        return Watcher(_run(self._scope, self._methods.watch(after)), time_s, partial(_run, self._scope))

    @strict
    def find(
        self,
        filter: Spec | None = None,
        projection: Projection = None,
        *,
        sort: SortSpec | None = None,
        skip: int = 0,
        limit: int = 0,
        hint: str | Spec | None = None,
        collation: CollationSpec = None,
    ) -> "FoundDocuments":
        """Return a cursor over the documents that match `filter`, with the fields of `projection`.

        `skip` leaves out that many documents at the beginning. `limit` returns at most that many; 0 returns all. `hint`
        names the index to use. `collation` compares strings by the rules of a language, here and in the other methods.
        """
        options = {"sort": sort, "skip": skip, "limit": limit, "hint": hint, "collation": collation}
        return FoundDocuments(self._scope, self._methods, filter, projection, **options)

    @strict
    def search(
        self, text: str, filter: Spec | None = None, projection: Projection = None, *, skip: int = 0, limit: int = 0
    ) -> SearchResults[Document]:
        """Return a cursor over the documents that have all words of `text` and match `filter`, the best first.

        `text` is what a user has typed: it has no syntax, and its last word can be the beginning of a word. Without a
        word, nothing matches. The other arguments are those of `find`. DocumentError 2: the text has more than 256
        characters. DocumentError 27: the collection has no text index.
        """
        search = of_dicts(self._methods, self._scope.types, with_text(text, filter), projection)
        return SearchResults(partial(_run, self._scope.in_this_process()), search, {"skip": skip, "limit": limit})

    @strict
    def aggregate(self, pipeline: Sequence[Spec], *, collation: CollationSpec = None) -> "DocumentCursor":
        """Begin a pipeline, and return a cursor over its results. A `$out` has written when this returns.

        With asyncio, the pipeline begins when the cursor is awaited or iterated.
        """
        cursor = DocumentCursor(self._scope, self._pipeline_reader(pipeline, collation))
        _run(self._scope, cursor._reader.open())
        return cursor


class DocumentCursor:
    """Iterates over documents, which it reads in batches. After a failed batch, each later use raises the error."""

    def __init__(self, scope: Scope[Ask], reader: CursorReader) -> None:
        self._scope = scope.in_this_process()
        self._reader = reader

    def to_list(self) -> list[Document]:
        """Return all documents that were not returned yet."""
        found: list[Document] = []
        for first in self:
            found += [first, *self._reader.take_all()]
        return found

    def explain(self) -> Document:
        """Run the query separately, and return MongoDB's `explain`: the plan, and how many documents it has read.

        The cursor keeps its place, and a pipeline stores nothing.
        """
        return _run(self._scope, self._reader.explain())

    def close(self) -> None:
        """End the iteration, and drop the results that were not returned yet. No stored document is changed."""
        self._reader.close()

    def _buffered(self) -> Iterator[Document]:
        return iter(self._reader.take, None)

    def __iter__(self) -> Iterator[Document]:
        return self

    def __next__(self) -> Document:
        while (steps := self._reader.next_read()) is not None:
            with self._reader:
                _run(self._scope, steps)
        if (document := self._reader.take()) is None:
            raise StopIteration
        return document


class FoundDocuments(QueryBuilder, DocumentCursor):
    """The cursor of `find`. Its options, such as `sort`, can be set until the first document is read."""

    def __init__(self, scope: Scope[Ask], methods: CollectionMethods, *query: Any, **options: Any) -> None:
        QueryBuilder.__init__(self, methods.find, query, options)
        DocumentCursor.__init__(self, scope, CursorReader(self._query.begin, scope.types))
        self._methods = methods

    def page(self, size: int, *, after: str | None = None) -> Page[Document]:
        """Return up to `size` results, and the token for the next page. `after` is that of the previous one, or None.

        Raises InvalidPageToken if the token is damaged, or is that of another query. The cursor keeps its place.
        """
        return _run(self._scope, self._query.page(self._methods.page, size, after))
