"""MongoDB clients whose collections are sharded while they write them and read their change streams."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

from bson import Int64

from zkv.lab.loads.driver import DATABASE, Document, Driver, Refused
from zkv.lab.loads.load import Scale, Step, expect, persist
from zkv.lab.loads.mongo_load import MongoLoad, create_indexes, update
from zkv.testing.checkers.cleared_list import Span

_DUPLICATE: Final = 11000
_WAIT_MS: Final = 200
_LAST_WAIT_MS: Final = 2_000  # for the final events: a busy cluster needs longer to open a stream
_EMPTY_WAITS_MAX: Final = 10


@dataclass(slots=True)
class _Watched:
    """A collection and the copy that its change stream has built.

    `copy` has the field `log` of each document, as of the resume token `token`. `writes` has each write by the name
    that it stores.
    """

    name: str
    token: Document
    copy: dict[str, list[str]] = field(default_factory=dict)
    writes: dict[str, Span] = field(default_factory=dict)
    inserted: list[str] = field(default_factory=list)


class Growth(MongoLoad):
    """Shards collections while clients write them.

    Each write must take effect once, the unique index must hold, and a lagging change stream must rebuild the
    collection.
    """

    name = "mongo growth"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._all: list[_Watched] = []

    async def prepare(self) -> None:
        """Create the next collection and open its change stream. Every third one is sharded from the start."""
        name = f"grown-{len(self._all)}"
        if len(self._all) % 3 == 2:
            await self.shard(name)
        await self.command(create_indexes(name, "mail", unique="mail"))
        reply = await self.command(_watch(name, {}))
        self._all.append(_Watched(name, reply["cursor"]["postBatchResumeToken"]))

    def steps(self) -> Sequence[Step]:
        """Return the steps of three writers, and of a client that shards collections and reads their streams."""
        return [self._write, self._write, self._write, self._administer]

    async def _write(self) -> None:
        watched, name = self._all[-1], self.unique()
        span = watched.writes[name] = Span(self.driver.now_ns())
        if not watched.inserted or self.rng.random() < 0.4:
            mail = self.rng.choice([name, name, *watched.inserted[-2:]])
            document = {"_id": name, "mail": mail, "log": [name], "text": self.padded("")}
            try:
                with self.recorded(span):
                    await self.write({"insert": watched.name, "documents": [document]})
                watched.inserted.append(name)
            except Refused as error:
                expect((error.code, mail != name), (_DUPLICATE, True), f"the insert of {document}")
                span.effect = "none"
            return
        push = update(watched.name, {"_id": self.rng.choice(watched.inserted)}, {"$push": {"log": name}})
        with self.recorded(span):
            is_alone = self.rng.random() < 0.7
            reply = await (self.write(push) if is_alone else self.transact(lambda own: own.command(push)))
        expect(reply["nModified"], 1, f"the update {name}")

    async def _administer(self) -> None:
        watched = self._all[-1]
        if len(watched.writes) > 2 * self.scale.key_uses:
            await self.prepare()
        elif len(watched.inserted) > 3 and len(self._all) % 3 and self.rng.random() < 0.3:
            await self.command({"shardCollection": f"{DATABASE}.{watched.name}", "key": {"mail": 1}, "$db": "admin"})
            self.counts["sharded"] += 1
        elif self.rng.random() < 0.3:
            await self._follow(self.rng.choice(self._all[-2:]), self.rng.randint(1, 5))

    async def _follow(self, watched: _Watched, most: int, wait_ms: int = _WAIT_MS) -> None:
        """Resume the change stream, apply at most `most` events to the copy, and close the stream again.

        It waits up to `wait_ms` for events, and saves the new resume token in `watched`.
        """
        async with self.session() as session:
            cursor = (await session.command(_watch(watched.name, {"resumeAfter": watched.token})))["cursor"]
            more = {"getMore": Int64(cursor["id"]), "collection": watched.name, "batchSize": most, "maxTimeMS": wait_ms}
            last = (await session.command(more))["cursor"]
            events = cursor["firstBatch"] + last["nextBatch"]
            for event in events:
                _apply(event, watched.copy)
            # As drivers do it. Otherwise each attempt would read the changes of other collections again.
            watched.token = events[-1]["_id"] if events else last["postBatchResumeToken"]
            await session.command({"killCursors": watched.name, "cursors": [Int64(cursor["id"])]})

    async def check(self) -> None:
        """Check the writes, the unique index and the change stream of each collection."""
        for watched in self._all:
            documents = await persist(partial(self.read, {"find": watched.name}))
            names = Counter(name for document in documents for name in document["log"])
            for name, span in watched.writes.items():
                allowed = {"done": (1,), "none": (0,), "unknown": (0, 1)}[span.effect]
                expect(names[name] in allowed, True, f"{name} ({span.effect}) is stored {names[name]} times: that")
            expect(len({document["mail"] for document in documents}), len(documents), f"the mails of {documents}")
            await self._check_stream(watched, documents)

    async def _check_stream(self, watched: _Watched, documents: Sequence[Document]) -> None:
        logs = {document["_id"]: document["log"] for document in documents}
        empty_waits = 0
        while empty_waits < _EMPTY_WAITS_MAX and any(len(watched.copy.get(key, ())) < len(logs[key]) for key in logs):
            before = sum(map(len, watched.copy.values()))
            await persist(partial(self._follow, watched, len(watched.writes), _LAST_WAIT_MS))
            empty_waits += sum(map(len, watched.copy.values())) == before
        for identity, log in logs.items():  # a write with an unknown outcome can take effect after the read
            expect(
                watched.copy.get(identity, [])[: len(log)], log, f"the change stream of {watched.name}, for {identity},"
            )


def _watch(collection: str, options: Document) -> Document:
    stage = {"$changeStream": options}
    return {"aggregate": collection, "pipeline": [stage], "cursor": {"batchSize": 0}}


def _apply(event: Document, copy: dict[str, list[str]]) -> None:
    identity = event["documentKey"]["_id"]
    if event["operationType"] == "insert":
        expect(identity in copy, False, f"whether {event} is a repetition")
        copy[identity] = [identity]
        return
    expect(identity in copy, True, f"whether an insert has preceded {event}")
    [(path, value)] = event["updateDescription"]["updatedFields"].items()
    log = copy[identity]
    after = value if path == "log" else [*log, value]
    expect((after[:-1], path in ("log", f"log.{len(log)}")), (log, True), f"the log before {event}")
    copy[identity] = after
