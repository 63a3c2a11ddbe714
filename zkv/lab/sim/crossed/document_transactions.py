"""The use "document transactions": every attempt of a transaction must have seen one moment (rule 88).

Python clients read a few documents by id, by index and by scan, and then change, delete or move some. Other documents
expire. Further clients insert the same few ids and unique values, count, and then commit, cancel or raise an exception.

A model replays the statements of each attempt at one point between its beginning and its end, and keeps the writes only
if the attempt has committed. So one order must explain the committed and the discarded attempts.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any, Final, NamedTuple

from zkv.client.documents.aio import AsyncDatabase
from zkv.client.documents.blocking import Scope, new_store
from zkv.client.transactions.aio import AsyncTransaction, transact
from zkv.core.client import admin
from zkv.core.client.durations import Duration
from zkv.core.client.request import READ, SCAN, STAMPED, KeyRequest, Request
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import keys
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import ZkvError
from zkv.lab.loads import kinds
from zkv.lab.loads.driver import Driver
from zkv.lab.loads.load import Load, Scale, Step, persist
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.gateways.orders import explained
from zkv.lab.sim.crossed.scene import Event, Moment, Scene, Table
from zkv.lab.sim.gateways.processes import GatewayProcesses
from zkv.testing.checkers.model_order import Operation, State, contradiction

DOCUMENT_TRANSACTIONS: Final = "document transactions"
_DATABASE: Final = "moments"
_WRITTEN: Final = ("left", "right")
_OWN_IDS: Final = "seats"  # its `_id` is the mark, so only the unique index refuses an insert
_EXPIRING: Final = "expiring"
_IDS: Final = (0, 1, 2)
_FIELDS: Final = ("_id", "_id", "_id", "indexed", "plain")  # each has the number of the document
_CLIENTS: Final = 3
_BOOKINGS_AT_ONCE: Final = 3
_UNKNOWN_MAX: Final = 4  # commits of unknown effect; each further one could double the orders to check
_THINKING_S: Final = (0, 0, 0.002, 0.01, 0.04)
_SCALE: Final = Scale(pause_s=0.3, padding=0, key_uses=0)
_PLACES: Final = (Place(keys.TABLE),)
_EXCLUDED: Final = (matrix.EVICTION, matrix.DROP, matrix.RESTORE)


class _Marks(NamedTuple):
    """What an attempt has read or written: the mark of each document, or None for an absent one."""

    is_write: bool
    collection: str
    marks: dict[int, str | None]

    def __str__(self) -> str:
        return f"{'wrote' if self.is_write else 'read'} {self.marks} in {self.collection}"

    def replay(self, state: State) -> bool:
        """Apply a write, or return whether a read has this result in the state."""
        marks = {(self.collection, str(number)): mark for number, mark in self.marks.items()}
        if self.is_write:
            state.update(marks)
        return all(state.get(key) == mark for key, mark in marks.items())


class _Count(NamedTuple):
    """How many of these documents an attempt has found. A refused insert has found one."""

    collection: str
    numbers: Sequence[int]
    found: int

    def __str__(self) -> str:
        return f"counted {self.found} of {list(self.numbers)} in {self.collection}"

    def replay(self, state: State) -> bool:
        """Return whether the state has so many."""
        return self.found == sum(state.get((self.collection, str(number))) is not None for number in self.numbers)


class _Insert(NamedTuple):
    """An insert that has returned, which shows that no document had its number."""

    collection: str
    number: int
    mark: str

    def __str__(self) -> str:
        return f"inserted {self.number} as {self.mark} in {self.collection}"

    def replay(self, state: State) -> bool:
        """Apply the insert, and return whether the state allows it."""
        key = self.collection, str(self.number)
        was_absent, state[key] = state.get(key) is None, self.mark
        return was_absent


_Statement = _Marks | _Count | _Insert
_Attempts = list[tuple[int, list[_Statement]]]  # when each has begun, and its statements


class _GivenUp(Exception):
    """The exception of a transaction's function."""


def transaction_limits(rng: Random, uses: Sequence[str]) -> dict[str, int]:
    """Draw limits with which leaders soon forget deletions, and a check needs several requests."""
    del uses
    return {
        "RECENT_DELETION_BYTES": rng.choice([0, 500, 100_000]),
        "zkv.documents.store.layout.limits.READ_ROWS": rng.choice([4, 100]),
    }


class BorderedLoad(Load):
    """A load on documents. After `prepare`, `borders` has the keys at which its table can split."""

    borders: list[bytes]


class _Transactions(BorderedLoad):
    """Runs random transactions, and records all their attempts.

    `borders` has keys between the collections. The first one separates those that transactions write.
    """

    name = DOCUMENT_TRANSACTIONS

    def __init__(self, driver: Driver, scene: Scene) -> None:
        super().__init__(driver, scene.world.rng(self.name), _SCALE)
        self.borders = []
        self._scene = scene
        self._history: list[Operation] = []
        self._unknown = 0  # commits of unknown effect
        self._unstamped_share = self.rng.choice([0, 0, 0, 0.2, 1])
        self._store = new_store()
        self._database = AsyncDatabase(Scope(self._ask, lambda: self._store), _DATABASE)
        self._expiring: list[tuple[int, bytes]] = []  # the ids and keys of the documents that get a TTL later

    async def prepare(self) -> None:
        """Create the collections."""
        for name in (*_WRITTEN, _OWN_IDS):
            await self._database[name].create_index("indexed", unique=name != _WRITTEN[1])
        for number in _IDS:
            await self._database[_EXPIRING].replace_one({"_id": number}, _document(number, "first"), upsert=True)
        stored = partial(_replay, [_Marks(True, _EXPIRING, dict.fromkeys(_IDS, "first"))], commits=True)
        self._history = [Operation("the start", stored, 0, self._scene.now_ns(), "done")]
        prefixes = [await self._prefix_of(name) for name in (_EXPIRING, *_WRITTEN, _OWN_IDS)]
        self.borders[:] = [max(prefixes[1:3]), *sorted(prefixes)[1:]]
        rows = self.driver.client.scan(prefix=prefixes[0] + keys.DOCUMENT, table=keys.TABLE)
        self._expiring = list(zip(_IDS, [key async for key, _ in rows], strict=True))

    def steps(self) -> Sequence[Step]:
        """Return the steps of the clients of transactions, and of one that lets documents expire."""
        return [*[self._transact] * _CLIENTS, self._book_together, self._expire]

    async def check(self) -> None:
        """Read all documents, and search for an order that explains all attempts."""
        for name in (*_WRITTEN, _OWN_IDS):
            began_ns = self._scene.now_ns()
            found = await persist(partial(_find, self._database, name, {}, _IDS))
            self._history.append(_operation([found], began_ns, self._scene.now_ns()))
        if failure := contradiction(self._history):
            self.fail(failure)

    async def _prefix_of(self, name: str) -> bytes:
        await self._database[name].find_one()
        collection = self._store.cached(Namespace(_DATABASE, name))
        assert collection is not None
        return collection.prefixes[0]

    def _ask[T](self, request: Request[T], *, timeout_s: Duration | None = None) -> Awaitable[T]:
        """Send a request. In some runs, replies lose their stamps, as if their leaders could give none."""
        is_read = isinstance(request, KeyRequest) and request.kind in (READ, SCAN) and request.level & STAMPED
        if isinstance(request, KeyRequest) and is_read and self.rng.random() < self._unstamped_share:
            convert = request.convert
            request.convert = lambda found, reply: convert(found, reply._replace(stamp=None))
            self.counts["reads without stamps"] += 1
        return self.driver.client.ask(request, timeout_s=timeout_s)

    async def _expire(self) -> None:
        """Give the row of a document a short TTL. Its collection has no index that would keep an entry."""
        if self._expiring and self.rng.random() < 0.4:
            (number, key), began_ns = self._expiring.pop(), self._scene.now_ns()
            expiry = partial(_replay, [_Marks(True, _EXPIRING, {number: None})], commits=True)
            self._history.append(Operation(f"document {number} has expired", expiry, began_ns))
            await persist(partial(self.driver.client.expire, key, self.rng.uniform(0.002, 0.03), table=keys.TABLE))

    async def _transact(self) -> None:
        """Run one transaction. Its attempts draw the same statements, so that they use their reservations."""
        scene, seed = self._scene, self.rng.random()
        attempts: _Attempts = []

        async def attempt(database: AsyncDatabase, *, writes: bool) -> None:
            began_ns, statements = scene.now_ns(), list[_Statement]()
            attempts.append((began_ns, statements))
            try:
                await self._run_statements(database, Random(seed), statements, writes=writes)
            finally:
                self._history.append(_operation(statements, began_ns, scene.now_ns()))
                self.counts["attempts"] += 1

        with scene.coverage.using(self.name, _PLACES), explained(scene, 0):
            timeout_s = scene.lengthened_ms(1_000) / 1_000
            if self.rng.random() < 0.35 or self._unknown >= _UNKNOWN_MAX:
                await self._database.transact(lambda own: attempt(own, writes=False), timeout_s=timeout_s)
                return
            writing = self._database.transact(lambda own: attempt(own, writes=True), timeout_s=timeout_s)
            await self._record_commit(writing, attempts)

    async def _book_together(self) -> None:
        """Run several transactions at once on the same few documents, so that their statements meet."""
        names = self.rng.choice([[_OWN_IDS], _WRITTEN[1:], _WRITTEN[:1], (_WRITTEN[0], _OWN_IDS)])
        numbers = self.rng.sample(_IDS, self.rng.randint(1, 2))
        await self.together([partial(self._book, names, numbers)] * _BOOKINGS_AT_ONCE)

    async def _book(self, names: Sequence[str], numbers: Sequence[int]) -> None:
        """Run one transaction of inserts, counts and deletions. It commits, is cancelled, or raises an exception."""
        scene, seed = self._scene, self.rng.random()
        ending = self.rng.choice(["cancel", "raise", *["commit"] * (3 if self._unknown < _UNKNOWN_MAX else 0)])
        store = self.rng.choice([self._store, new_store()])  # a new one has met no duplicate, so its inserts assume
        database = AsyncDatabase(Scope(self._ask, lambda: store), _DATABASE)
        attempts: _Attempts = []

        async def attempt(txn: AsyncTransaction) -> None:
            began_ns, statements = scene.now_ns(), list[_Statement]()
            attempts.append((began_ns, statements))
            try:
                await self._run_bookings(database.within(txn), Random(seed), statements, names, numbers)
            finally:
                checked = _without_last_inserts(statements) if len(attempts) == 1 else statements
                self._history.append(_operation(checked, began_ns, scene.now_ns()))
                self.counts["attempts"] += 1
            if ending == "raise":
                raise _GivenUp
            if ending == "cancel":
                txn.cancel()

        with scene.coverage.using(self.name, _PLACES), explained(scene, 0):
            running = transact(self._ask, attempt, scene.lengthened_ms(1_000) / 1_000, store.hot_rows)
            if ending == "commit":
                await self._record_commit(running, attempts)
                return
            with suppress(_GivenUp):
                await running
        began_ns, statements = attempts[-1]
        self._history.append(_operation(statements, began_ns, scene.now_ns()))
        self.counts["results without a commit"] += 1

    async def _record_commit(self, transaction: Awaitable[None], attempts: _Attempts) -> None:
        """Wait for a transaction, and record the commit of its last attempt if that may have taken effect."""
        try:
            await transaction
        except ZkvError as error:
            if error.effect != "none":
                began_ns, statements = attempts[-1]
                self._history.append(Operation("a commit", partial(_replay, statements, commits=True), began_ns))
                self._unknown += 1
            raise
        began_ns, statements = attempts[-1]
        self._history.append(_operation(statements, began_ns, self._scene.now_ns(), commits=True))
        self.counts["commits"] += 1
        self._scene.on_moment(Moment.ACKNOWLEDGED, _PLACES)

    async def _run_bookings(
        self, database: AsyncDatabase, rng: Random, done: list[_Statement], names: Sequence[str], numbers: Sequence[int]
    ) -> None:
        for _ in range(rng.choice([1, 1, 2, 3, 5])):
            kind, name, number = rng.random(), rng.choice(names), rng.choice(numbers)
            if kind < 0.4:
                done.append(await _insert(database, name, number, self.unique()))
            elif kind < 0.6:
                deleted = (await database[name].delete_one({"indexed": number})).deleted_count
                done += [_Count(name, [number], deleted), _Marks(True, name, {number: None})]
            elif kind < 0.7:
                done.append(await _find(database, name, {"indexed": number}, [number]))
            else:
                query, matched = rng.choice([({}, _IDS), ({"plain": {"$gte": number}}, _IDS[number:])])
                done.append(_Count(name, matched, await database[name].count_documents(query)))
            await asyncio.sleep(self.rng.choice(_THINKING_S[1:]))

    async def _run_statements(
        self, database: AsyncDatabase, rng: Random, done: list[_Statement], *, writes: bool
    ) -> None:
        names = rng.choice([_WRITTEN[:1], _WRITTEN, _WRITTEN if writes else (_WRITTEN[0], _EXPIRING, _EXPIRING)])
        for _ in range(rng.randint(0, 2) if writes else rng.randint(3, 5)):
            done.append(await _find(database, rng.choice(names), *_draw_query(rng)))
            await asyncio.sleep(self.rng.choice(_THINKING_S[:-1] if writes else _THINKING_S[2:]))
        for number in rng.sample(_IDS, 2 if writes else 0):
            name, mark = rng.choice(names), self.unique()
            found = await _find(database, name, {"_id": number}, [number])
            done.append(found)
            if rng.random() < 0.6 and found.marks[number]:
                await database[name].delete_one({"_id": number})
                done.append(_Marks(True, name, {number: None}))
            else:
                await database[name].replace_one({"_id": number}, _document(number, mark), upsert=True)
                done.append(_Marks(True, name, {number: mark}))


def _document(number: int, mark: str) -> dict[str, Any]:
    return {**dict.fromkeys(_FIELDS, number), "mark": mark}


def _draw_query(rng: Random) -> tuple[dict[str, Any], Sequence[int]]:
    """Return a filter, and the ids of the documents that it matches if they exist."""
    field, number, pair = rng.choice(_FIELDS), rng.choice(_IDS), rng.sample(_IDS, 2)
    conditions: list[tuple[object, Sequence[int]]] = [({"$gte": number}, _IDS[number:]), ({"$in": pair}, pair)]
    condition, ids = rng.choice(conditions) if rng.random() < 0.5 else (number, [number])
    return {field: condition}, ids


async def _find(database: AsyncDatabase, name: str, query: dict[str, Any], ids: Sequence[int]) -> _Marks:
    marks: dict[int, str | None] = dict.fromkeys(ids)
    for one in await database[name].find(query).to_list():
        number = one["plain"]
        marks[number] = "two documents" if marks.get(number) else one["mark"]
    return _Marks(False, name, marks)


async def _insert(database: AsyncDatabase, name: str, number: int, mark: str) -> _Statement:
    try:
        await database[name].insert_one(_document(number, mark) | {"_id": mark if name == _OWN_IDS else number})
    except DocumentError as error:
        if error.code != Code.DuplicateKey:
            raise
        return _Count(name, [number], 1)
    return _Insert(name, number, mark)


def _without_last_inserts(statements: Sequence[_Statement]) -> Sequence[_Statement]:
    """Leave out the inserts that no read has followed. A first attempt may only have assumed their keys to be new."""
    while statements and isinstance(statements[-1], _Insert):
        statements = statements[:-1]
    return statements


def _operation(statements: Sequence[_Statement], began_ns: int, ended_ns: int, *, commits: bool = False) -> Operation:
    text = f"{'a committed transaction' if commits else 'an attempt'} {', '.join(map(str, statements))}"
    return Operation(text, partial(_replay, statements, commits=commits), began_ns, ended_ns, "done")


def _replay(statements: Sequence[_Statement], state: State, *, commits: bool) -> bool:
    """Return whether the reads have these results in this state. With `commits`, the writes change the state."""
    own = state if commits else dict(state)
    return all(statement.replay(own) for statement in statements)


class DocumentTransactionLoad:
    """Runs the use "document transactions", without gateways. It implements `scene.Load`."""

    use: Callable[[Driver, Scene], BorderedLoad] = _Transactions

    def __init__(self, scene: Scene, uses: Sequence[str]) -> None:
        self.events: Mapping[str, Event] = {}
        self._scene = scene
        self._processes = GatewayProcesses(scene.world, scene.report, scene.testbed.new_program, 0, ())
        self._uses = [self.use(self._processes.driver, scene) for _ in uses]
        self._stopping = asyncio.Event()
        self._running: asyncio.Task[None] | None = None

    def prepare(self) -> None:
        """Create the table with one shard, and then the collections. In half of the runs, split it between them."""
        creation = partial(admin.create_table, keys.TABLE, partitioner="range", delimiter=keys.DELIMITER)
        for use in self._uses:
            self._scene.tables[keys.TABLE] = Table(creation, use.borders, (1,), _EXCLUDED)
            self._scene.complete("the creation of the table", self._scene.create_table(keys.TABLE, use.rng))
        self._processes.complete(kinds.prepare(self._uses))
        for use in self._uses:
            if use.rng.random() < 0.5:
                split = partial(use.driver.client.split_table, keys.TABLE, use.borders[0])
                self._processes.complete(persist(split))

    def start(self) -> None:
        """Start the clients."""
        self._running = self._processes.begin(kinds.run(self._uses, self._stopping))

    def stop(self) -> None:
        """Tell the clients to begin no further transaction."""
        self._processes.program.loop.call_soon(self._stopping.set)

    def check(self) -> None:
        """Wait for the clients, and add each failure to the run's report."""
        assert self._running is not None, "the uses have begun"
        self._processes.wait_for(self._running)
        for failure in self._processes.complete(kinds.finish(self._uses)):
            self._scene.report.fail(failure)
        self._processes.report_unhandled_errors()

    def end(self) -> None:
        """End the process of the clients."""
        self._processes.end(self._uses)
