"""The use "shard keys": documents that their tenant places, while clients give them other tenants (rule 86).

Each family (see `use.py`) is one `_id`, which clients insert under any tenant, move, delete and read. A few residents
only move, so each cursor must return them exactly once. A change stream builds a copy by `_id`, which needs the events
of each `_id` in order.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from random import Random
from typing import Any, Final

from bson import Int64

from zkv.client.documents.blocking import environment
from zkv.client.runners import run_async
from zkv.core.client import admin
from zkv.documents.errors import Code
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.layout import keys
from zkv.documents.store.operations.restores import SavedRow
from zkv.lab.loads.backups import restore
from zkv.lab.loads.driver import DATABASE, Document, Driver, MongoSession, Unanswered
from zkv.lab.loads.load import Scale, Step, expect, persist
from zkv.lab.loads.mongo_indexes import allowed, validate
from zkv.lab.loads.mongo_load import MongoLoad, all_of, create_indexes, update
from zkv.lab.loads.mongo_mirror import apply_event
from zkv.lab.sim.backups import State as Rows
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.gateways.use import Family, Use
from zkv.lab.sim.crossed.scene import Scene, Table
from zkv.testing.checkers.model_order import Change, Operation, State

SHARD_KEYS: Final = "shard keys"
NAME: Final = "placed"
_TENANTS: Final = ("a", "b", "c", "d")
RESIDENTS: Final = (-3, -2, -1)
_BURSTS: Final = 1_000_000  # the first `_id` of the documents that bursts of writes use
_EXCLUDED: Final = (matrix.EVICTION, matrix.DROP, matrix.RESTORE)
_PLACES: Final = (Place(keys.TABLE),)
_KEY: Final = (NAME, "")  # of a family's only document in the model, whose value is its tenant and its counter
_EMPTY_WAITS_MAX: Final = 10


class ShardKeys(Use, MongoLoad):
    """Writes and reads one collection with a placement, and records each command for a model."""

    name = SHARD_KEYS

    def __init__(self, driver: Driver, rng: Random, scale: Scale, scene: Scene) -> None:
        super().__init__(driver, rng, scale, scene)
        self._borders: list[bytes] = []
        self._index = create_indexes(NAME, "name", unique="name" if rng.random() < 0.25 else "")
        self._bursts: list[Family] = []
        self._token: Document = {}
        self._copy: dict[Any, Document] = {}

    def tables(self) -> dict[str, Table]:
        """Return the table of the documents. No event may remove the collection."""
        creation = partial(admin.create_table, keys.TABLE, partitioner="range", delimiter=keys.DELIMITER)
        return {keys.TABLE: Table(creation, self._borders, (1,), _EXCLUDED)}

    async def prepare(self) -> None:
        """Index and shard the collection, open its stream, and insert the residents."""
        is_unique = "unique" in self._index["indexes"][0]  # `shardCollection` refuses that index
        await self.command(create_indexes(NAME, "tenant", *([] if is_unique else ["name"])))
        await self.command({"shardCollection": f"{DATABASE}.{NAME}", "key": {"tenant": 1}, "$db": "admin"})
        await self.command(self._index)
        [listed] = await run_async(self.driver.client.ask, Catalogue(environment, ALL_RIGHTS).all_names())
        expect(listed.placement, ("tenant",), "the placement")
        self._borders[:] = listed.prefixes[1:]
        self._token = self._token or (await self.command(_watch({})))["cursor"]["postBatchResumeToken"]
        with allowed(Code.DuplicateKey):
            await self.write({"insert": NAME, "documents": [*map(self._new, RESIDENTS)], "ordered": False})

    def steps(self) -> Sequence[Step]:
        """Return the steps of two writers, and of a client that reads documents and events."""
        return [self.call_alone, self._write, self._read]

    async def call_alone(self) -> None:
        """Insert, move or delete the document of a family."""
        with self.scene.coverage.using(self.name, _PLACES):
            await (self._insert if self.rng.random() < 0.35 else self._modify)(self.family())

    async def _write(self) -> None:
        """Write as `call_alone` does, or send one gateway so many writes at once that they share commits."""
        if self.rng.random() < 0.7:
            await self.call_alone()
            return
        gateway = self.gateway()
        new = [Family(_BURSTS + len(self._bursts) + place) for place in range(6)]
        old = self._bursts[-6:] + self.rng.choice(([], self._bursts[-1:], [self.family()]))
        self._bursts += new
        new += self.rng.choice(([], [], [new[-1]], [self.family()]))
        calls = [self.rng.choice((self._insert, self._upsert))(one, gateway) for one in new]
        calls += [self._modify(one, gateway) for one in old]
        self.rng.shuffle(calls)
        with self.scene.coverage.using(self.name, _PLACES):
            results = await asyncio.gather(*calls, return_exceptions=True)
        for result in results:
            if result is not None and not isinstance(result, Unanswered):
                raise result

    def check_histories(self) -> None:
        """Also check the documents that bursts have written."""
        self.families += self._bursts
        super().check_histories()

    async def _read(self) -> None:
        reads: list[Callable[[], Awaitable[object]]] = [self._find, self._follow, self._scan, self._watch_anew]
        with self.scene.coverage.using(self.name, _PLACES):
            await self.rng.choices(reads, [6, 2, 2, 1])[0]()

    def _new(self, identity: int) -> Document:
        return {"_id": identity, "name": identity, "tenant": self.rng.choice(_TENANTS), "n": 0}

    def _filter(self, family: Family) -> Document:
        """Name the document by its `_id` or by an indexed field, and often a tenant too."""
        where: Document = {self.rng.choice(("_id", "_id", "name")): family.number}
        names_tenant = self.rng.random() < (0.3 if "_id" in where else 0.8)
        return where | {"tenant": family.guess.get(_KEY, "a")} if names_tenant else where

    async def _insert(self, family: Family, gateway: int | None = None) -> None:
        new = self._new(family.number)
        operation = self.begin(family.operations, f"{new} was inserted", partial(_inserted, new["tenant"]))
        with self.writing(family, operation, _PLACES):
            with allowed(Code.DuplicateKey):
                await self.write({"insert": NAME, "documents": [new]}, gateway)
                family.guess[_KEY] = new["tenant"]
                return
            operation.text, operation.change = f"{new} was a duplicate", lambda state: _KEY in state

    async def _upsert(self, family: Family, gateway: int) -> None:
        new = self._new(family.number)
        where, fields = {"_id": new["_id"], "tenant": new["tenant"]}, {"name": new["name"], "n": 0}
        command = {"update": NAME, "updates": [{"q": where, "u": {"$setOnInsert": fields}, "upsert": True}]}
        operation = self.begin(family.operations, f"{new} was upserted", partial(_inserted, new["tenant"]))
        with self.writing(family, operation, _PLACES):
            with allowed(Code.DuplicateKey):
                if (await self.write(command, gateway)).get("upserted"):
                    family.guess[_KEY] = new["tenant"]
                    return
            operation.text, operation.change = f"the _id of {new} existed", lambda state: _KEY in state

    async def _modify(self, family: Family, gateway: int | None = None) -> None:
        """Give the document a tenant or delete it, by a retryable write or in a transaction."""
        where, tenant = self._filter(family), self.rng.choice((*_TENANTS, "", ""))
        command: Document = {"findAndModify": NAME, "query": where}
        command |= {"update": {"$set": {"tenant": tenant}, "$inc": {"n": 1}}} if tenant else {"remove": True}
        change = partial(_modified, where, tenant)
        operation = self.begin(family.operations, str(command), change)

        async def run(session: MongoSession) -> Document:
            return await session.command(command)

        with self.writing(family, operation, _PLACES):
            found = (await (self.transact(run) if self.rng.random() < 0.2 else self.write(command, gateway)))["value"]
            read = _found(where, [found] if found else [])
            operation.text, operation.change = f"{command} found {found}", lambda state: read(state) and change(state)
            if found and tenant:
                family.guess[_KEY] = tenant

    async def _find(self) -> None:
        family, began_ns = self.family(), self.scene.now_ns()
        where = self._filter(family)
        self._record(family, where, await self.read({"find": NAME, "filter": where}), began_ns, self.scene.now_ns())

    def _record(self, family: Family, where: Document, found: list[Document], began_ns: int, ended_ns: int) -> None:
        family.operations.append(Operation(f"{where} found {found}", _found(where, found), began_ns, ended_ns, "done"))

    async def _scan(self) -> None:
        """Move a resident after the first batch of a cursor, which must still return each resident once."""
        field = self.rng.choice(("_id", "name"))
        command = {"find": NAME, "filter": {field: {"$lt": 0}, "tenant": {"$in": _TENANTS}}, "batchSize": 1}
        move = update(NAME, {"_id": self.rng.choice(RESIDENTS)}, {"$set": self._new_tenant()})
        async with self.session() as session:
            first = await session.command(command | {"sort": {field: 1}, "hint": {field: 1}})
            await self.write(move)
            expect([one["_id"] for one in await all_of(session, first)], list(RESIDENTS), command)

    def _new_tenant(self) -> Document:
        """The new fields of a resident. The time tells this write from all others."""
        return {"tenant": self.rng.choice(_TENANTS), "n": self.scene.now_ns()}

    async def _watch_anew(self) -> None:
        """Move a resident, and then open a stream, which must not show that write."""
        fields = self._new_tenant()
        await self.write(update(NAME, {"_id": self.rng.choice(RESIDENTS)}, {"$set": fields}))
        async with self.session() as session:
            number = Int64((await session.command(_watch({"fullDocument": "updateLookup"})))["cursor"]["id"])
            reply = await session.command({"getMore": number, "collection": NAME, "maxTimeMS": 100})
            shown = [event.get("fullDocument") or {} for event in reply["cursor"]["nextBatch"]]
            expect([one for one in shown if fields.items() <= one.items()], [], "the earlier writes in a new stream")
            await session.command({"killCursors": NAME, "cursors": [number]})

    async def _follow(self, wait_ms: int = 100, polls: int = 1) -> int:
        """Resume the stream, apply some events to the copy, and return their number."""
        async with self.session() as session:
            cursor = (await session.command(_watch({"resumeAfter": self._token})))["cursor"]
            more = {"getMore": Int64(cursor["id"]), "collection": NAME, "batchSize": self.rng.choice((1, 3, 50, 50))}
            for _ in range(polls):
                last = (await session.command(more | {"maxTimeMS": wait_ms}))["cursor"]
                if events := last["nextBatch"]:
                    break
            self._token = events[-1]["_id"] if events else last["postBatchResumeToken"]
            for event in events:
                known = self._copy.get(event["documentKey"]["_id"]) or event.get("fullDocument", {})
                expect(event["documentKey"]["tenant"], known.get("tenant"), f"the tenant of {event}")
                apply_event(self._copy, event)
            await session.command({"killCursors": NAME, "cursors": [Int64(cursor["id"])]})
        return len(events)

    async def check(self) -> None:
        """Add the final documents to the histories, and compare them with the copy from the stream."""
        for attempt in range(_EMPTY_WAITS_MAX):  # a write of unknown effect can still arrive
            began_ns = self.scene.now_ns()
            documents = await persist(self._contents)
            self._record_all(documents, began_ns, self.scene.now_ns())
            wait_ms = 100 + 1_000 * attempt  # a resumed stream needs round trips for each bucket, which can be long
            while await persist(partial(self._follow, wait_ms, polls=max(attempt, 1))):
                pass
            if self._copy == documents:
                return
        expect(self._copy, documents, "the copy from the change stream")

    async def check_restore(self, rows: Rows, began_ns: int, ended_ns: int) -> None:
        """Replace the table by the rows of a point, and add its documents to the histories as reads."""
        saved = [SavedRow(key, row.value, row.ttl_ms) for (name, key), row in rows.items() if name == keys.TABLE]
        await persist(partial(restore, self.driver.client, keys.TABLE, saved))
        self._record_all(await persist(self._contents), began_ns, ended_ns)

    async def _contents(self) -> dict[Any, Document]:
        await validate(self, NAME)
        return {document["_id"]: document for document in await self.read({"find": NAME})}

    def _record_all(self, documents: dict[Any, Document], began_ns: int, ended_ns: int) -> None:
        for family in [*self.families, *self._bursts]:
            found = [documents[family.number]] if family.number in documents else []
            self._record(family, {"_id": family.number}, found, began_ns, ended_ns)


def _watch(options: Document) -> Document:
    return {"aggregate": NAME, "pipeline": [{"$changeStream": options}], "cursor": {"batchSize": 0}}


def _matches(where: Document, state: State) -> bool:
    return _KEY in state and where.get("tenant") in (None, state[_KEY][0])


def _found(where: Document, documents: list[Document]) -> Change:
    values = [(document["tenant"], document["n"]) for document in documents]
    return lambda state: values == ([state[_KEY]] if _matches(where, state) else [])


def _inserted(tenant: str, state: State) -> bool:
    is_new = _KEY not in state
    state[_KEY] = tenant, 0
    return is_new


def _modified(where: Document, tenant: str, state: State) -> bool:
    if _matches(where, state):
        _, counter = state.pop(_KEY)
        if tenant:
            state[_KEY] = tenant, counter + 1
    return True
