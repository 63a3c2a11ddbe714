"""A client that writes a collection, and builds a mirror of it from a change stream that it resumes again and again.

The mirror must become equal to the collection, and must have seen the message that each committed transaction has
inserted and deleted. After a drop, the client begins with another collection.

A shard that keeps changes deletes no range at once, and needs the copies of all writes. So in some seeds the client
first fills and drops collections, and opens its stream late.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from bson import Int64

from zkv.client.transactions.aio import AsyncTransaction
from zkv.documents.store.layout import keys, limits
from zkv.lab.loads.driver import DATABASE, Document, MongoSession, Refused, Unanswered
from zkv.lab.loads.load import WrongReply, expect, persist
from zkv.lab.loads.mongo_load import MongoLoad, update
from zkv.lab.loads.mongo_mirror import apply_event
from zkv.lab.sim.crossed.gateways.bulk_writes import bulk_indexes, write_in_bulk
from zkv.lab.sim.crossed.gateways.claims import claim_together
from zkv.lab.sim.crossed.gateways.orders import ROWS, cache_in_some_runs, explained
from zkv.lab.sim.crossed.scene import Scene
from zkv.testing.checkers.history import ENDLESS_NS

_IMAGES: Final = {"fullDocument": "whenAvailable", "fullDocumentBeforeChange": "whenAvailable"}
_PADDING: Final = "p" * 40  # it makes the difference of a pipeline smaller than the document
_LONG: Final = "l" * 450  # with tiny limits, a document with it is a large value
_JOINED: Final = "joined-"  # begins the messages of the Python client, whose transactions have no number
_LATE_SEEDS: Final = 0.4
_WAIT_MS: Final = 100
_LAST_WAIT_MS: Final = 2_000
_EMPTY_WAITS_MAX: Final = 10


class Mirror:
    """Writes a collection, and keeps a copy of it from its change stream. The methods raise Unanswered or Refused."""

    def __init__(self, load: MongoLoad, scene: Scene) -> None:
        self._load = load
        self._scene = scene
        self._rng = load.rng
        draws = scene.world.rng("late mirror")
        self._drops_left = draws.randint(3, 20) if draws.random() < _LATE_SEEDS else 0
        self._number = 0
        self._since_ns = 0
        self._token: Document | None = None  # None: there is no collection to follow
        self._copy: dict[Any, Document] = {}
        self._sent: set[str] = set()
        self._received: set[str] = set()
        self._drops_ended_ns: list[int] = []  # of the database; one without a reply can take effect at any later time

    @property
    def _name(self) -> str:
        return f"mirrored{self._number}"

    async def begin(self) -> None:
        """Create the next collection, and open its stream. While drops are left, do one of them instead."""
        if self._drops_left:
            self._drops_left, self._since_ns = self._drops_left - 1, self._scene.now_ns()
            await self._load.write({"insert": "dropped", "documents": [{"_id": self._load.unique()} for _ in range(8)]})
            await self._load.command({"drop": "dropped"})
            return
        self._number, self._since_ns = self._number + 1, self._scene.now_ns()
        self._token, self._copy, self._sent = None, {}, set()
        await self._load.command({"create": self._name, "changeStreamPreAndPostImages": {"enabled": True}})
        if self._rng.random() < 0.3:
            await self._load.shard(self._name)
        await self._load.command({"createIndexes": self._name, "indexes": bulk_indexes(self._rng)})
        self._token = (await self._load.command(self._watch({})))["cursor"]["postBatchResumeToken"]

    async def step(self) -> None:
        """Write to the collection, or apply some stream events to the copy. After a drop, begin a new collection."""
        if not self._is_followed:
            with self._unless_lost():
                await self.begin()
            return
        if len(_LONG) > limits.ROW_BYTES:
            await self._load.together([self._write_large] * 2)
        chance = self._rng.random()
        if chance < 0.3:
            await self._follow(self._rng.randint(1, 12), _WAIT_MS)
        elif chance < 0.45:
            with self._unless_lost(), self._unless_dropped():
                await claim_together(self._load, self._name)
        elif chance < 0.6:
            with self._unless_lost(), self._unless_dropped():
                await write_in_bulk(self._load, self._name)
        elif chance < 0.75:
            await self._load.write(self._updates())
        elif chance < 0.8:
            await self._transact_with_row()
        else:
            await self._transact()

    async def drop_database(self) -> None:
        """Drop the database, which also has the mirrored collection."""
        place = len(self._drops_ended_ns)
        self._drops_ended_ns.append(ENDLESS_NS)
        await self._load.command({"dropDatabase": 1})
        self._drops_ended_ns[place] = self._scene.now_ns()

    async def check(self) -> None:
        """Read the remaining events. Raises WrongReply if the mirror stays different or a message has no event.

        It checks nothing if the stream has ended or the table may have been dropped.
        """
        empty_waits = 0
        while self._is_followed:
            found = await persist(lambda: self._load.read({"find": self._name}))
            documents = {document["_id"]: document for document in found}
            if (documents == self._copy and self._sent <= self._received) or empty_waits == _EMPTY_WAITS_MAX:
                expect(self._copy, documents, f"the mirror of {self._name}")
                expect(self._sent - self._received, set(), "the messages without an event")
                return
            empty_waits += not await persist(lambda: self._follow(1_000, _LAST_WAIT_MS))

    @property
    def _is_followed(self) -> bool:
        return self._token is not None and not self._scene.has_loss(keys.TABLE, self._since_ns)

    @contextmanager
    def _unless_lost(self) -> Iterator[None]:
        """Ignore refused commands and wrong events within the block if the table may have been dropped meanwhile."""
        try:
            yield
        except Refused, WrongReply:
            if not self._scene.has_loss(keys.TABLE, self._since_ns):
                raise

    @contextmanager
    def _unless_dropped(self) -> Iterator[None]:
        """Ignore unexpected results within the block if a drop of the database may have taken effect during it."""
        began_ns = self._scene.now_ns()
        try:
            yield
        except WrongReply:
            if all(ended_ns < began_ns for ended_ns in self._drops_ended_ns):
                raise

    async def _write_large(self) -> None:
        change = {"$set": {"long": self._load.unique() + _LONG}}
        await self._load.write(update(self._name, {"_id": "a"}, change, upsert=True))

    def _updates(self) -> Document:
        """Return an update command with several statements, which often change the same document."""
        count, value = self._rng.randint(1, 4), self._rng.randrange(100)
        changes: list[Any] = [
            {"$inc": {"n": 1}, "$set": {"p": _PADDING}},
            {"$push": {"l": {"$each": [value], "$slice": -4}}},
            {"$set": {"o.x": value}, "$unset": {"n": 1}},
            {"$set": {"o": {"y": value}}},
            {"$set": {"long": f"{value}{_LONG}"}},
            [{"$set": {"l": {"$slice": [{"$ifNull": ["$l", []]}, 3]}}}],
            {"l": [1, 2, 3, value], "p": _PADDING},
        ]
        chosen = [(self._rng.choice("aab"), self._rng.choice(changes)) for _ in range(count)]
        return {
            "update": self._name,
            "updates": [{"q": {"_id": identity}, "u": u, "upsert": True} for identity, u in chosen],
        }

    def _deletion(self, identity: str) -> Document:
        return {"delete": self._name, "deletes": [{"q": {"_id": identity}, "limit": 1}]}

    async def _transact(self) -> None:
        message = self._load.unique()
        commands: list[Document] = [
            {"insert": self._name, "documents": [{"_id": message, "p": _LONG}]},
            self._updates(),
        ]
        commands += [self._deletion(message), self._rng.choice([self._deletion("a"), self._updates()])]

        async def run(session: MongoSession) -> None:
            for command in commands:
                await session.command(command)

        await self._load.transact(run)
        self._sent.add(message)

    async def _transact_with_row(self) -> None:
        client, message = self._load.driver.client, _JOINED + self._load.unique()

        async def run(txn: AsyncTransaction) -> None:
            collection = client.documents(DATABASE)[self._name].within(txn)
            await collection.insert_one({"_id": message, "p": _LONG})
            await collection.update_one({"_id": "a"}, {"$inc": {"n": 1}}, upsert=True)
            await collection.delete_one({"_id": message})
            txn.increment("messages", table=ROWS)

        with explained(self._scene, self._since_ns):
            await cache_in_some_runs(self._scene, client.documents(DATABASE)[self._name])
            await client.transact(run)
        self._sent.add(message)

    def _watch(self, options: Document) -> Document:
        stage = {"$changeStream": _IMAGES | options}
        return {"aggregate": self._name, "pipeline": [stage], "cursor": {"batchSize": 0}}

    async def _follow(self, most: int, wait_ms: int) -> int:
        """Resume the stream, apply at most `most` events to the copy, and return how many events were read."""
        events: list[Document] = []
        with self._unless_lost():
            async with self._load.session() as session:
                cursor = (await session.command(self._watch({"resumeAfter": self._token})))["cursor"]
                if not cursor["id"]:
                    raise Unanswered("the stream has ended")
                more = {"getMore": Int64(cursor["id"]), "collection": self._name, "batchSize": most}
                last = (await session.command(more | {"maxTimeMS": wait_ms}))["cursor"]
                events = cursor["firstBatch"] + last["nextBatch"]
                self._token = events[-1]["_id"] if events else last["postBatchResumeToken"]
                self._apply(events)
                await session.command({"killCursors": self._name, "cursors": [Int64(cursor["id"])]})
        return len(events)

    def _apply(self, events: list[Document]) -> None:
        for event in events:
            if "documentKey" not in event:
                self._token = None
                return
            apply_event(self._copy, event)
            if "txnNumber" in event or str(event["documentKey"]["_id"]).startswith(_JOINED):
                self._received.add(event["documentKey"]["_id"])
