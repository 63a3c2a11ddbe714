"""MongoDB clients that write a capped collection with locations, follow it, and search it."""

from collections.abc import Sequence
from functools import partial
from itertools import pairwise
from math import dist
from typing import Final

from bson import Int64

from zkv.lab.loads.driver import Document
from zkv.lab.loads.load import Step, expect, persist
from zkv.lab.loads.mongo_indexes import allowed, validate
from zkv.lab.loads.mongo_load import MongoLoad

_LOG: Final = "log"
_MOST: Final = 12
_GET_MORES: Final = 4
_POSITION_LOST: Final = 136


class CappedLog(MongoLoad):
    """Writes a capped collection and reads it in several ways.

    Each reader must see the same successor of each document. So no reader misses a document, and all see one order.
    """

    name = "mongo capped log"

    async def prepare(self) -> None:
        """Create the capped collection with two geospatial indexes."""
        self._following: dict[str, str] = {}
        await self.command({"create": _LOG, "capped": True, "size": 10**6, "max": _MOST})
        indexes = [{"key": {"place": kind}, "name": kind} for kind in ("2d", "2dsphere")]
        await self.command({"createIndexes": _LOG, "indexes": indexes})

    def steps(self) -> Sequence[Step]:
        """Return the steps of two writers, a tailing reader and a searcher."""
        return [self._insert, self._insert, self._follow, self._search]

    async def check(self) -> None:
        """Validate the collection, and check that both geospatial indexes find all documents."""
        await persist(partial(validate, self, _LOG))
        documents = await persist(self._scan)
        center = self._place()
        for operator in ("$near", "$nearSphere"):
            found = await persist(partial(self.read, {"find": _LOG, "filter": {"place": {operator: center}}}))
            expect(
                sorted(document["_id"] for document in found),
                sorted(document["_id"] for document in documents),
                operator,
            )

    async def _insert(self) -> None:
        count = self.rng.choice((1, 1, 3))
        documents = [{"_id": self.unique(), "place": self._place(), "text": self.padded("")} for _ in range(count)]
        expect((await self.write({"insert": _LOG, "documents": documents}))["n"], count, "an insert")

    async def _follow(self) -> None:
        seen: list[Document] = []
        async with self.session() as session:
            with allowed(_POSITION_LOST):
                cursor = (await session.command({"find": _LOG, "tailable": True, "awaitData": True}))["cursor"]
                seen += cursor["firstBatch"]
                for _ in range(_GET_MORES if cursor["id"] else 0):
                    more = {"getMore": Int64(cursor["id"]), "collection": _LOG, "batchSize": 3, "maxTimeMS": 200}
                    seen += (await session.command(more))["cursor"]["nextBatch"]
                await session.command({"killCursors": _LOG, "cursors": [Int64(cursor["id"])]})
        self._note(seen)

    async def _search(self) -> None:
        with allowed(_POSITION_LOST):
            await self._scan()
        center = self._place()
        found = await self.read({"find": _LOG, "filter": {"place": {"$near": center}}, "limit": 5})
        distances = [dist(document["place"], center) for document in found]
        expect(distances, sorted(distances), "the distances of $near")

    async def _scan(self) -> list[Document]:
        documents = await self.read({"find": _LOG})
        count = (await self.command({"count": _LOG}))["n"]
        expect(count, min(count, _MOST), "the count of the capped collection")
        self._note(documents)
        return documents

    def _note(self, documents: Sequence[Document]) -> None:
        for one, following in pairwise(document["_id"] for document in documents):
            expect(following, self._following.setdefault(one, following), f"the document after {one}")

    def _place(self) -> list[float]:
        return [self.rng.uniform(-180, 180), self.rng.uniform(-90, 90)]
