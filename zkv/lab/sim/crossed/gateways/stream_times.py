"""The use "stream times": clients copy collections and begin change streams at times, while others write and drop them.

One stream follows the database from its beginning. At the end, its events must explain the collections, and
`stream_model.py` compares all commits, copies and other streams with them. The run's outcomes count these checks.

No change may contradict a resolved time or a seek of its shard. In the event `corrected clocks`, all clocks jump hours
ahead and come back. At the end, a stream must begin exactly at a new copy.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Final

from bson import Int64, Timestamp

from zkv.client.documents.blocking import environment
from zkv.client.runners import run_async
from zkv.core.client import admin
from zkv.documents.errors import Code
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.changes.cluster_time import is_reading_time, stamp_of
from zkv.documents.store.layout import keys
from zkv.lab.loads.driver import DATABASE, Document, Driver
from zkv.lab.loads.load import Scale, Step, WrongReply, expect, persist
from zkv.lab.loads.mongo_indexes import allowed
from zkv.lab.loads.mongo_load import MongoLoad, all_of, update
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.gateways.orders import explained
from zkv.lab.sim.crossed.gateways.stream_model import Copy, EventLog, Reading, apply_to, event_of, is_exact
from zkv.lab.sim.crossed.gateways.stream_writers import DROPPED, NAMES, PLACED, Writer
from zkv.lab.sim.crossed.gateways.use import Use
from zkv.lab.sim.crossed.scene import Moment, Scene, Table

STREAM_TIMES: Final = "stream times"
_EXCLUDED: Final = (matrix.EVICTION, matrix.DROP, matrix.RESTORE, matrix.BACKUP_POINT)
_PLACES: Final = (Place(keys.TABLE),)
_PAUSE_S: Final = 0.5
_WAIT_MS: Final = 600
_OPEN_MS: Final = 60_000  # a start from before a collection was cut takes several round trips for each bucket
_LAST_WAITS: Final = 30  # for an event that must come
_EXACT_TRIES: Final = 60  # of a copy after the faults; the nodes may first have to reach a gateway's time
_DROPS: Final = 0.4  # the share of the steps of one client that drop or rename a collection


class StreamTimes(Use, MongoLoad):
    """Writes, copies, drops and renames three collections, and reads their change streams."""

    name = STREAM_TIMES
    hasty_share = 0.15

    def __init__(self, driver: Driver, rng: Random, scale: Scale, scene: Scene) -> None:
        super().__init__(driver, rng, replace(scale, pause_s=_PAUSE_S), scene)
        self._borders: list[bytes] = []
        self._guesses: dict[str, list[int]] = {}
        self._writers = [Writer(self, scene, self._guesses) for _ in range(2)]
        self._whole = Reading("")
        self._readings: list[Reading] = []
        self._copies: list[Copy] = []

    def tables(self) -> dict[str, Table]:
        """Return the table of the documents. No event may remove its changes."""
        creation = partial(admin.create_table, keys.TABLE, partitioner="range", delimiter=keys.DELIMITER)
        return {keys.TABLE: Table(creation, self._borders, (1,), _EXCLUDED)}

    async def prepare(self) -> None:
        """Shard one collection, which splits the table, and open the stream of the database."""
        await self._shard()
        await self._read(self._whole, 0)
        for gateway in range(self.driver.gateways):  # so its times are after the start of the kept changes
            async with self.session(gateway) as session:  # a hasty write could go to another gateway
                await session.write(update(NAMES[1], {"_id": -1}, {"$set": {"value": self.unique()}}, upsert=True))

    async def _shard(self) -> None:
        with allowed(Code.InvalidOptions, Code.AlreadyInitialized, *DROPPED):  # a writer has created the collection
            await self.command({"shardCollection": f"{DATABASE}.{PLACED}", "key": {"tenant": 1}, "$db": "admin"})
        with explained(self.scene, 0):
            found = await run_async(self.driver.client.ask, Catalogue(environment, ALL_RIGHTS).all_names())
        self._borders[:] = [prefix for listed in found for prefix in listed.prefixes[::4]]

    def steps(self) -> Sequence[Step]:
        """Return the steps of two writers, and of clients that copy, drop, follow the database, and begin streams."""
        driver, python = self._writers
        writes = [partial(self._write, write) for write in (driver.write_with_driver, python.write_with_python)]
        return [*writes, self._copy, self._drop_or_rename, self._follow, self._begin_stream]

    async def call_alone(self) -> None:
        """Copy a collection."""
        await self._copy()

    async def _write(self, write: Step) -> None:
        with self.scene.coverage.using(self.name, _PLACES):
            await write()
        self.scene.on_moment(Moment.ACKNOWLEDGED, _PLACES)

    async def _copy(self) -> None:
        with allowed(*DROPPED):
            copy = await self._copy_of(self.rng.choice(NAMES))
            if is_reading_time(stamp_of(copy.time)):  # a disk is full
                self.counts["copies without a time"] += 1
            else:
                self._copies.append(copy)

    async def _copy_of(self, name: str) -> Copy:
        async with self.session() as session:
            reply = await session.command({"find": name, "batchSize": self.rng.choice((1, 100))})
            contents = {one["_id"]: one["value"] for one in await all_of(session, reply)}
        return Copy(name, contents, reply["operationTime"])

    async def _drop_or_rename(self) -> None:
        if self.rng.random() >= _DROPS:
            return
        source, target = self.rng.choices(NAMES, (1, 3, 2))[0], self.rng.choice(NAMES[1:])
        with allowed(*DROPPED):
            if source == target or self.rng.random() < 0.2:
                await self.command({"drop": source})
            else:
                names = {"renameCollection": f"{DATABASE}.{source}", "to": f"{DATABASE}.{target}"}
                await self.command(names | {"dropTarget": True, "$db": "admin"})
                self._guesses[target] = self._guesses.get(source, [])
            self._guesses[source] = []
        if source == PLACED:
            await self._shard()

    async def _follow(self) -> None:
        with self.scene.coverage.using(self.name, _PLACES):
            await self._read(self._whole, self.rng.choice((1, 3, 6)))

    async def _begin_stream(self) -> None:
        """Begin a stream at the time of the last copy, at that of a recent event, or now, and read a few events."""
        chance = self.rng.random()
        if chance < 0.4 and self._copies:
            reading = Reading(self._copies[-1].name, self._copies[-1].time)
        elif chance < 0.8 and self._whole.events:
            reading = self._from_event(self.rng.choice(self._whole.events[-6:]).time)
        else:
            reading = Reading("", began_ns=self.scene.now_ns())
        self._readings.append(reading)
        with allowed(*_refusals(reading)):
            for waits in self.rng.choice(((1,), (2,), (2,), (0, 1), (1, 1))):
                await self._read(reading, waits)

    def _from_event(self, time: Timestamp) -> Reading:
        """Return a stream from this commit, or from after it. One increment suffices if it has only one event."""
        times = [event.time for event in self._whole.events]
        after = time.inc + (1 if times.count(time) == 1 and time < times[-1] else 2)
        name = self.rng.choice(("", "", *NAMES))
        return Reading(name, Timestamp(time.time, self.rng.choice((time.inc, time.inc, after))))

    async def _read(self, reading: Reading, waits: int, is_enough: Callable[[], bool] | None = None) -> None:
        """Open or resume the stream at any gateway, and ask for events `waits` times, or until they are enough."""
        if reading.has_ended:
            return
        options: Document = {"fullDocument": "updateLookup"}
        if reading.token is not None:
            options["resumeAfter"] = reading.token
        elif reading.time is not None:
            options["startAtOperationTime"] = reading.time
        command = {"aggregate": reading.name or 1, "pipeline": [{"$changeStream": options}], "cursor": {"batchSize": 0}}
        async with self.session() as session:
            cursor = (await session.command(command | {"maxTimeMS": _OPEN_MS}))["cursor"]
            reading.opened_ns = min(reading.opened_ns, self.scene.now_ns())
            self._take(reading, cursor)
            number, name = Int64(cursor["id"]), cursor["ns"].partition(".")[2]
            for _ in range(waits):
                if not cursor["id"] or (is_enough is not None and is_enough()):
                    break
                size = self.rng.choice((1, 3, 100, 100)) if is_enough is None else 1_000
                more = {"getMore": number, "collection": name, "batchSize": size, "maxTimeMS": _WAIT_MS}
                cursor = (await session.command(more))["cursor"]
                self._take(reading, cursor)
            await session.command({"killCursors": name, "cursors": [number]})

    def _take(self, reading: Reading, cursor: Document) -> None:
        batch = cursor.get("firstBatch") or cursor.get("nextBatch", [])
        reading.events += [event_of(fields) for fields in batch]
        reading.token = batch[-1]["_id"] if batch and self.rng.random() < 0.5 else cursor["postBatchResumeToken"]

    async def check(self) -> None:
        """Read the remaining events of the database, and compare everything else with them."""
        if self.failures:
            return
        log = await self._complete_log()
        for event in log.events:
            self.counts[f"{event.kind} events"] += 1
        for kind, writer in zip(("driver", "Python"), self._writers, strict=True):
            log.check_client(writer.commits)
            self.counts[f"{kind} commits"] += len(writer.commits)
        for copy in self._copies:
            log.check_copy(copy._replace(time=Timestamp(copy.time.time, copy.time.inc + 1)))
            self.counts["copies" if is_exact(copy.time) else "copies with an inexact time"] += 1
        for reading in [one for one in self._readings if one.events]:
            if reading.time is None:
                log.check_start_now(reading, [commit for writer in self._writers for commit in writer.commits])
            else:
                log.check_start_at_time(reading)
            self.counts["starts now" if reading.time is None else "starts at a time"] += 1
        if log.events:
            await self._read_to_end(log, self._from_event(self.rng.choice(log.events).time))
        await self._follow_copy(log)
        await self._follow_new_copy()

    async def _complete_log(self) -> EventLog:
        """Read the database's stream until it has all that any client has seen, and gives the present collections."""
        whole = self._whole
        seen = [event.time for reading in self._readings for event in reading.events]
        values = {value for writer in self._writers for commit in writer.commits for value in commit.values}
        present: dict[str, dict[int, str]] = {}

        def streamed() -> dict[str, dict[int, str]]:
            last = EventLog(whole.events).states[-1]
            return {name: last.get(name, {}) for name in NAMES}

        def is_complete() -> bool:
            has_seen = set(seen) <= {event.time for event in whole.events}
            return has_seen and values <= {event.value for event in whole.events} and streamed() == present

        for _ in range(3):  # a write of unknown effect can still arrive
            present = {name: (await persist(partial(self._copy_of, name))).contents for name in NAMES}
            await persist(partial(self._read, whole, _LAST_WAITS, is_complete))
            if is_complete():
                break
        expect(streamed(), present, "the copy from the stream of the database")
        return EventLog(whole.events)

    async def _read_to_end(self, log: EventLog, reading: Reading) -> None:
        assert reading.time is not None
        if wanted := log.events_from(reading.name, reading.time):
            await persist(partial(self._read, reading, _LAST_WAITS + len(wanted), lambda: wanted[-1] in reading.events))
            # A write of unknown effect can have arrived after the end of the log.
            reading.events = [event for event in reading.events if event.time <= log.events[-1].time]
            expect(reading.events[-1:], wanted[-1:], f"at its end, the stream of {reading.name!r} from {reading.time}")
            log.check_start_at_time(reading)
            self.counts["starts read to the end"] += 1

    async def _follow_copy(self, log: EventLog) -> None:
        """Apply a stream to the first copy that has later writes and no later drop. It must then equal its source."""
        for copy in self._copies:
            events = log.events_from(copy.name, copy.time)
            earlier = [] if is_exact(copy.time) else log.events_from(copy.name, Timestamp(0, 0))
            if events and all(event.identity is not None for event in (*earlier, *events)):
                reading = Reading(copy.name, copy.time)
                with allowed(*_refusals(reading)):
                    await persist(partial(self._read, reading, 0))
                if reading.token is None:
                    self.counts["refused starts at an inexact time"] += 1
                    continue
                await self._read_to_end(log, reading)
                contents = dict(copy.contents)
                for event in reading.events:
                    apply_to(contents, event)
                expect(contents, log.states[-1][copy.name], f"the stream after {copy}")
                self.counts["copies followed to the end"] += 1
                return

    async def _follow_new_copy(self) -> None:
        """Whatever the clocks have shown, a stream can begin exactly at a new copy, and has the next write."""
        name, value = NAMES[1], self.unique()
        for _ in range(_EXACT_TRIES):
            await persist(
                partial(self.write, update(name, {"_id": -1}, {"$set": {"value": self.unique()}}, upsert=True))
            )
            time = (await persist(partial(self._copy_of, name))).time
            if is_exact(time) and not is_reading_time(stamp_of(time)):
                break
            await asyncio.sleep(_PAUSE_S)
        else:
            raise WrongReply(f"no stream can begin exactly at a copy after the faults, which has the time {time}")
        await persist(partial(self.write, update(name, {"_id": -1}, {"$set": {"value": value}})))
        reading = Reading(name, time)

        def has_write() -> bool:
            return reading.has_ended or value in [event.value for event in reading.events]

        await persist(partial(self._read, reading, _LAST_WAITS, has_write))
        expect(has_write(), True, f"whether the stream after a new copy at {time} has the next write")
        self.counts["new copies followed"] += 1


def _refusals(reading: Reading) -> tuple[int, ...]:
    """A stream from an inexact time begins earlier. That can be before a drop, or before the shards kept changes."""
    return () if is_exact(reading.time) else (Code.ChangeStreamHistoryLost,)
