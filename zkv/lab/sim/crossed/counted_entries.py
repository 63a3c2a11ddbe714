"""The use "counted entries": a count or a skip that the nodes do in steps must show one moment (rule 116).

Transactions close one ticket and open another, and give both new places in the index. So the number of open tickets
never changes. Meanwhile clients count them, and read the last ones after a skip. Late in some runs, tickets get two
entries each.
"""

from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Final

from zkv.client.documents.aio import AsyncDatabase
from zkv.client.documents.async_metering import run_metered
from zkv.client.documents.blocking import Scope, new_store
from zkv.client.runners import submit
from zkv.documents.store.layout import keys
from zkv.documents.store.layout.collection import Namespace
from zkv.lab.loads.driver import Driver
from zkv.lab.loads.load import Scale, Step, persist
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.document_transactions import BorderedLoad, DocumentTransactionLoad
from zkv.lab.sim.crossed.gateways.orders import explained
from zkv.lab.sim.crossed.scene import Moment, Scene

COUNTED_ENTRIES: Final = "counted entries"
_TICKETS: Final = Namespace("tallies", "tickets")
_OPEN: Final = 12  # the number of open tickets, and also of closed ones
_LAST: Final = 2  # the results after a skip
_FILTERS: Final = ({"state": "open"}, {"state": {"$in": ["open", "unused"]}}, {"state": {"$gt": "closed"}})
_SCALE: Final = Scale(pause_s=0.15, padding=0, key_uses=0)
_PLACES: Final = (Place(keys.TABLE),)
_STORE: Final = "zkv.documents.store.layout.limits"


def tally_limits(rng: Random, uses: Sequence[str]) -> dict[str, int]:
    """Draw limits with which a count needs several steps, and is checked in each of the ways of `at_one_moment`."""
    del uses
    return {
        "TALLY_ROWS_MAX": rng.choice([2, 5]),
        f"{_STORE}.TALLIED_SKIP_MIN": 1,
        f"{_STORE}.MOMENT_ROWS": rng.choice([1, 900]),
        f"{_STORE}.MOMENT_ATTEMPTS": rng.choice([1, 16]),
    }


class _Tickets(BorderedLoad):
    """Runs the writers and the readers. `borders` has keys between the buckets."""

    name = COUNTED_ENTRIES

    def __init__(self, driver: Driver, scene: Scene) -> None:
        super().__init__(driver, scene.world.rng(self.name), _SCALE)
        self.borders = []
        self._scene = scene
        self._is_sharded = self.rng.random() < 0.5
        self._swaps_to_arrays = self.rng.choice([20, 10**9])
        self._store, readers = new_store(), new_store()
        self._written = AsyncDatabase(Scope(driver.client.ask, lambda: self._store), _TICKETS.database)
        self._read = AsyncDatabase(Scope(driver.client.ask, lambda: readers), _TICKETS.database)[_TICKETS.collection]

    async def prepare(self) -> None:
        """Create the tickets."""
        if not await self._written.list_collection_names():
            await self._written.create_collection(_TICKETS.collection, sharded=self._is_sharded)
        tickets = self._written[_TICKETS.collection]
        await tickets.create_index([("state", 1), ("rank", 1)])
        for number in range(2 * _OPEN):
            ticket = {"state": "open" if number < _OPEN else "closed", "rank": self.rng.random()}
            await tickets.replace_one({"_id": number}, ticket, upsert=True)
        collection = await run_metered(self._store.current(_TICKETS), partial(submit, self.driver.client.ask))
        assert collection is not None
        self.borders[:] = collection.prefixes[::-5]

    def steps(self) -> Sequence[Step]:
        """Return the steps of two writers and three readers."""
        return [self._swap, self._swap, self._count, self._count, self._skip]

    async def check(self) -> None:
        """Count once more."""
        await persist(self._count)

    async def _swap(self) -> None:
        rng, has_arrays = self.rng, self.counts["swaps"] >= self._swaps_to_arrays
        numbers = rng.sample(range(2 * _OPEN), 2)

        async def swap(database: AsyncDatabase) -> None:
            tickets = database[_TICKETS.collection]
            states = [(await tickets.find_one({"_id": number}) or {})["state"] for number in numbers]
            for number, state in zip(numbers, reversed(states), strict=True):
                rank = [rng.random(), rng.random()] if has_arrays else rng.random()
                await tickets.replace_one({"_id": number}, {"state": state, "rank": rank})

        with self._scene.coverage.using(self.name, _PLACES), explained(self._scene, 0):
            await self._written.transact(swap, timeout_s=self._scene.lengthened_ms(1_000) / 1_000)
        self.counts["swaps"] += 1
        self._scene.on_moment(Moment.ACKNOWLEDGED, _PLACES)

    async def _count(self) -> None:
        wanted = self.rng.choice(_FILTERS)
        with self._scene.coverage.using(self.name, _PLACES), explained(self._scene, 0):
            found = await self._read.count_documents(wanted)
        self.counts["counts"] += 1
        if found != _OPEN:
            self.fail(f"a count of {wanted} has found {found} tickets, but there are always {_OPEN}")

    async def _skip(self) -> None:
        cursor = self._read.find(_FILTERS[0]).sort("rank", self.rng.choice([1, -1])).skip(_OPEN - _LAST).limit(_OPEN)
        with self._scene.coverage.using(self.name, _PLACES), explained(self._scene, 0):
            found = [ticket async for ticket in cursor]
        self.counts["skips"] += 1
        if len(found) != _LAST:
            self.fail(f"a skip of all but {_LAST} open tickets has left {found}")


class CountedEntryLoad(DocumentTransactionLoad):
    """Runs the use "counted entries"."""

    use = _Tickets
