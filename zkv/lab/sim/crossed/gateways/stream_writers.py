"""The writers of the use "stream times": a MongoDB driver and the Python client. Each makes one commit at a time."""

from typing import Any, Final, NamedTuple

from zkv.client.transactions.aio import AsyncTransaction
from zkv.documents.errors import Code, DocumentError
from zkv.lab.loads.driver import DATABASE, Document, MongoSession
from zkv.lab.loads.mongo_indexes import allowed
from zkv.lab.loads.mongo_load import MongoLoad, update
from zkv.lab.sim.crossed.gateways.orders import explained
from zkv.lab.sim.crossed.gateways.stream_model import Commit
from zkv.lab.sim.crossed.scene import Scene

PLACED: Final = "placed"  # the collection whose shard key is the tenant
NAMES: Final = (PLACED, "plain", "spare")
# A drop or rename can end any command with one of these errors.
DROPPED: Final = (Code.NamespaceNotFound, Code.QueryPlanKilled)
_TRANSACTIONS: Final = 0.3


class _Write(NamedTuple):
    kind: str
    name: str
    where: Document
    fields: Document


class Writer:
    """One client. `commits` has its acknowledged commits that have stored a value. Its methods raise Unanswered."""

    def __init__(self, load: MongoLoad, scene: Scene, guesses: dict[str, list[int]]) -> None:
        """`guesses` has the `_id`s that each collection probably has. All writers share it."""
        self.commits: list[Commit] = []
        self._load = load
        self._scene = scene
        self._guesses = guesses
        self._gossip: Document = {}  # the highest `$clusterTime`, which a driver passes on

    def _draw(self) -> list[_Write]:
        rng, writes = self._load.rng, []
        for name in rng.choices(NAMES, (4, 3, 1), k=rng.choice((2, 3)) if rng.random() < _TRANSACTIONS else 1):
            identity, known = rng.randrange(4), self._guesses.setdefault(name, [])
            kind = rng.choice(("update", "update", "update", "delete")) if identity in known else "insert"
            known[:] = [one for one in known if one != identity] + ([] if kind == "delete" else [identity])
            fields = {"tenant": rng.choice("abcd"), "value": self._load.unique()}
            writes.append(_Write(kind, name, {"_id": identity}, fields))
        return writes

    def _record(self, values: list[str], began_ns: int, reply: Document) -> None:
        if stored := [value for value in values if value]:
            self.commits.append(Commit(stored, began_ns, self._scene.now_ns(), reply.get("operationTime")))

    async def write_with_driver(self) -> None:
        """Send a retryable write or a transaction to any gateway."""
        writes, began_ns = self._draw(), self._scene.now_ns()
        with allowed(Code.DuplicateKey, *DROPPED):
            if len(writes) == 1:
                reply = await self._load.write(_command(writes[0]) | self._gossip)
                values = [_stored(writes[0], reply["n"])]
            else:
                async with self._load.session() as session:
                    values, reply = await self._transact(session, writes)
            self._record(values, began_ns, reply)
            times = [one["$clusterTime"] for one in (self._gossip, reply) if one]
            self._gossip = {"$clusterTime": max(times, key=lambda one: one["clusterTime"])}

    async def _transact(self, session: MongoSession, writes: list[_Write]) -> tuple[list[str], Document]:
        await session.begin()
        values = [_stored(write, (await session.command(_command(write) | self._gossip))["n"]) for write in writes]
        return values, await session.command({"commitTransaction": 1, "$db": "admin"} | self._gossip)

    async def write_with_python(self) -> None:
        """Make a write or a transaction with the Python client."""
        writes, began_ns, client = self._draw(), self._scene.now_ns(), self._load.driver.client
        database = client.documents(DATABASE)

        async def run(txn: AsyncTransaction) -> list[str]:
            return [await _call(database[write.name].within(txn), write) for write in writes]

        with explained(self._scene, began_ns):
            try:
                if len(writes) == 1:
                    self._record([await _call(database[writes[0].name], writes[0])], began_ns, {})
                else:
                    self._record(await client.transact(run), began_ns, {})
            except DocumentError as error:
                if error.code not in (Code.DuplicateKey, Code.WriteConflict, *DROPPED):
                    raise


def _stored(write: _Write, count: int) -> str:
    """Return the value that the write has stored if it has met `count` documents, or ""."""
    return str(write.fields["value"]) if count and write.kind != "delete" else ""


def _command(write: _Write) -> Document:
    if write.kind == "insert":
        return {"insert": write.name, "documents": [write.where | write.fields]}
    if write.kind == "update":
        return update(write.name, write.where, {"$set": write.fields})
    return {"delete": write.name, "deletes": [{"q": write.where, "limit": 1}]}


async def _call(collection: Any, write: _Write) -> str:
    if write.kind == "update":
        return _stored(write, (await collection.update_one(write.where, {"$set": write.fields})).matched_count)
    if write.kind == "insert":
        await collection.insert_one(write.where | write.fields)
    else:
        await collection.delete_one(write.where)
    return _stored(write, 1)
