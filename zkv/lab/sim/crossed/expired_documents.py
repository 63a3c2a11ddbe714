"""The use "expired documents": the calls of an app must not see an expired document, whoever deletes it (rule 111).

Clients whose clocks are days apart insert, change, read and count documents with a few ids and unique names, also in
transactions. A write can give its document a date that has passed. Meanwhile the deleter of expired documents runs.

The model has only the live documents, so one order of the calls must explain all results without the deleter.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from bson.datetime_ms import DatetimeMS

from zkv.client.documents.aio import AsyncCollection, AsyncDatabase
from zkv.client.documents.async_metering import run_metered
from zkv.client.documents.blocking import Scope, environment, new_store
from zkv.client.runners import submit
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import keys
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import ZkvError
from zkv.lab.loads.driver import Driver
from zkv.lab.loads.load import Scale, Step, persist
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.document_transactions import BorderedLoad, DocumentTransactionLoad
from zkv.lab.sim.crossed.gateways.orders import explained
from zkv.lab.sim.crossed.scene import Moment, Scene
from zkv.testing.checkers.model_order import Operation, State, contradiction

EXPIRED_DOCUMENTS: Final = "expired documents"
_LOGINS: Final = Namespace("expiry", "logins")
_NUMBERS: Final = (0, 1, 2)  # the ids, and the names
_DAY_MS: Final = 86_400_000
_CLOCK_ERRORS_MS: Final = (0, 3 * _DAY_MS, -3 * _DAY_MS)
_UNKNOWN_MAX: Final = 4  # writes of unknown effect; each further one could double the orders to check
_DUPLICATE: Final = "duplicate"
_SCALE: Final = Scale(pause_s=0.2, padding=0, key_uses=0)
_PLACES: Final = (Place(keys.TABLE),)


class _Call(NamedTuple):
    """A call of the collection. A write gives the document `id` the `name`, and a date by which it `is_live` or not."""

    kind: str
    id: int
    name: int
    is_live: bool

    async def run(self, logins: AsyncCollection, now_ms: int) -> object:
        """Make the call, and return its result in the form of `replay`."""
        fields = {"name": self.name, "at": DatetimeMS(now_ms + (_DAY_MS if self.is_live else -_DAY_MS))}
        try:
            if self.kind == "insert":
                return (await logins.insert_one({"_id": self.id, **fields})).inserted_id
            if self.kind in ("update", "upsert"):
                result = await logins.update_one({"_id": self.id}, {"$set": fields}, upsert=self.kind == "upsert")
                return result.matched_count
        except DocumentError as error:
            if error.code != Code.DuplicateKey:
                raise
            return _DUPLICATE
        if self.kind == "count":
            return await logins.count_documents({"name": {"$gte": self.name}} if self.name else {})
        return (await logins.find_one({"_id": self.id}) or {}).get("name")

    def replay(self, state: State) -> object:
        """Apply the call to the names of the live documents, and return its result."""
        key = _LOGINS.collection, str(self.id)
        if self.kind == "count":
            return sum(name >= self.name for name in state.values())
        if self.kind == "find":
            return state.get(key)
        matched = int(key in state)
        if self.kind == "update" and not matched:
            return 0
        if (self.kind == "insert" and matched) or any(one != key and state[one] == self.name for one in state):
            return _DUPLICATE
        state[key] = self.name
        if not self.is_live:
            del state[key]
        return self.id if self.kind == "insert" else matched


def _replay(calls: Sequence[_Call], results: list[object] | None, state: State) -> bool:
    found = [call.replay(state) for call in calls]
    return results is None or found == results


class _Logins(BorderedLoad):
    """Runs the clients and the deleter. `borders` has keys between the buckets."""

    name = EXPIRED_DOCUMENTS

    def __init__(self, driver: Driver, scene: Scene) -> None:
        super().__init__(driver, scene.world.rng(self.name), _SCALE)
        self.borders = []
        self._scene = scene
        self._history: list[Operation] = []
        self._unknown = 0
        self._is_sharded = self.rng.random() < 0.5
        self._store, self._submit = new_store(), partial(submit, driver.client.ask)
        self._stored = AsyncDatabase(Scope(driver.client.ask, lambda: self._store), _LOGINS.database)
        self._apps = [self._app(error_ms) for error_ms in _CLOCK_ERRORS_MS]

    async def prepare(self) -> None:
        """Create the collection."""
        if not await self._stored.list_collection_names():
            await self._stored.create_collection(_LOGINS.collection, sharded=self._is_sharded)
        await self._stored[_LOGINS.collection].create_index("name", unique=True)
        await self._stored[_LOGINS.collection].create_index("at", expireAfterSeconds=60)
        collection = await run_metered(self._store.current(_LOGINS), self._submit)
        assert collection is not None
        self.borders[:] = collection.prefixes[::-5]

    def steps(self) -> Sequence[Step]:
        """Return the steps of the clients, and that of the deleter."""
        return [*[partial(self._step, app) for app in self._apps], self._delete]

    async def check(self) -> None:
        """Read all documents, and search for an order that explains all calls. Then check the indexes and the count."""
        for number in _NUMBERS:
            await persist(partial(self._record, self._apps[0], [_Call("find", number, 0, True)]))
        if failure := contradiction(self._history):
            self.fail(failure)
        report = await persist(lambda: run_metered(self._store.validate(_LOGINS), self._submit))
        if not report["valid"]:
            self.fail(f"the collection is damaged: {report['errors']}")

    def _app(self, error_ms: int) -> AsyncDatabase:
        def wall_ms() -> int:
            return environment().now_ms + error_ms

        def now_ms() -> int:
            return self._scene.now_ns() // 1_000_000

        time = ClusterTime(Surroundings(now_ms, self.rng.random, self.rng.randbytes, wall_ms=wall_ms, machine="app"))
        store = DocumentStore(lambda: environment()._replace(now_ms=wall_ms()), runs_together=True, time=time)
        return AsyncDatabase(Scope(self.driver.client.ask, lambda: store, per_tenant={}), _LOGINS.database)

    async def _delete(self) -> None:
        if self.rng.random() < 0.4:
            self.counts["deleted by the deleter"] += await run_metered(self._store.expire(), self._submit)

    async def _step(self, app: AsyncDatabase) -> None:
        rng = self.rng
        kinds = ["find", "count", *(("insert", "update", "upsert") if self._unknown < _UNKNOWN_MAX else ())]
        calls = [
            _Call(rng.choice(kinds), rng.choice(_NUMBERS), rng.choice(_NUMBERS), rng.random() < 0.5)
            for _ in range(rng.choice([1, 1, 1, 3]))
        ]
        with self._scene.coverage.using(self.name, _PLACES), explained(self._scene, 0):
            await self._record(app, calls)
        self.counts["calls"] += len(calls)
        self._scene.on_moment(Moment.ACKNOWLEDGED, _PLACES)

    async def _record(self, app: AsyncDatabase, calls: Sequence[_Call]) -> None:
        """Make one call, or several in a transaction, and add them to the history."""

        async def run(database: AsyncDatabase) -> list[object]:
            return [await call.run(database[_LOGINS.collection], environment().now_ms) for call in calls]

        began_ns, timeout_s = self._scene.now_ns(), self._scene.lengthened_ms(1_000) / 1_000
        try:
            results = await (run(app) if len(calls) == 1 else app.transact(run, timeout_s=timeout_s))
        except ZkvError as error:
            if error.effect != "none":
                self._history.append(Operation(str(calls), partial(_replay, calls, None), began_ns))
                self._unknown += 1
            raise
        change = partial(_replay, calls, results)
        self._history.append(Operation(f"{calls} with {results}", change, began_ns, self._scene.now_ns(), "done"))


class ExpiredDocumentLoad(DocumentTransactionLoad):
    """Runs the use "expired documents"."""

    use = _Logins
