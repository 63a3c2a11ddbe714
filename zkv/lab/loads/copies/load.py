"""Tasks in two processes read through copies, while others change the collections and their shards.

Each read must show one state of its collection, and none before the last that any finished call has shown. The tasks
of a process share its store, so they share refreshes. One pool is eager, and the other decides by its costs.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from random import Random
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.client.documents.aio import run
from zkv.client.documents.blocking import environment
from zkv.client.transactions.aio import AsyncTransaction
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.copies.pool import Copies, Pool
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import keys
from zkv.documents.store.spreading.cut_requests import cut_collection
from zkv.documents.values import encode_key
from zkv.errors import InvalidRequest, NoSuchTenant, NotPossible, ZkvError
from zkv.lab.loads.copies.subjects import CUT, OF_TENANT, PLAIN, SHARDED, Subject, TenantSubject
from zkv.lab.loads.copies.timeline import IDS, QUERIES, Query
from zkv.lab.loads.driver import Driver, Unanswered
from zkv.lab.loads.load import Load, Scale, Step, WrongReply, persist
from zkv.lab.loads.tenants.worker import is_caused_by_faults

_POOL_BYTES: Final = 1 << 20
_DELAYS_S: Final = (0, 0.0003, 0.001, 0.003, 0.01)  # before a read, so that it begins during the refresh of another
_HASTY_S: Final = (0.0005, 0.002, 0.02)
_WATCHES_MAX: Final = 20  # reads during one commit
_BORDERS_MAX: Final = 3  # that this load has made
_STATES_APART: Final = 1_000  # between the first states of two collections with one name


class CopiedReads(Load):
    """Uses two of the four kinds of collection. `borders` has keys at which their shards can be split.

    `database` is also the name of the tenant's app. `slowness` multiplies the time of a refresh.
    """

    name = "copies"

    def __init__(self, driver: Driver, rng: Random, scale: Scale, database: str, slowness: float = 1) -> None:
        super().__init__(driver, rng, scale)
        self.borders: list[bytes] = []
        self._client: AsyncClient = driver.client
        self._subjects = [
            TenantSubject(self._client, database) if kind == OF_TENANT else Subject(self._client, database, kind)
            for kind in rng.sample([PLAIN, SHARDED, CUT, OF_TENANT], 2)
        ]
        self._pools = [Pool(_POOL_BYTES, nullcontext(), is_eager=is_eager) for is_eager in (True, False)]
        self._stores = [
            DocumentStore(environment, runs_together=True, copies=Copies(pool, self, rng.choice([0.1, 1]) * slowness))
            for pool in self._pools
        ]
        self._made: list[bytes] = []
        self._replacements = 0

    async def prepare(self) -> None:
        """Create the collections, and put the parts of a sharded or cut one into several shards."""
        for subject in self._subjects:
            await subject.create(0)
            await persist(partial(self._divide, subject))

    def steps(self) -> Sequence[Step]:
        """Return the steps of two writers, of an operator, and of the readers of each process."""
        readers = [partial(self._read_together, store) for store in self._stores]
        steps: list[Step] = [self._write, self._write, self._operate, *readers]
        return [partial(self._explained, step) for step in steps]

    @contextmanager
    def in_progress(self) -> Iterator[None]:
        """The block reads or commits. The simulator aims its faults at it."""
        yield

    async def check(self) -> None:
        """Fail unless a copy answers for each collection after the last fault."""
        for subject in self._subjects:
            await persist(partial(self._read_by_copy, subject))

    async def close(self) -> None:
        """Undo the splits."""
        for border in self._made:
            with suppress(ZkvError):
                await self._client.merge_shards(keys.TABLE, border)

    async def _explained(self, step: Step) -> None:
        try:
            await step()
        except ZkvError as error:
            if is_caused_by_faults(error):
                raise Unanswered(str(error), error.effect) from error
            raise WrongReply(repr(error)) from error
        finally:
            self.counts["reads by eager copies"], self.counts["reads by earned copies"] = (
                pool.answered for pool in self._pools
            )

    @contextmanager
    def _taken(self, count: int) -> Iterator[list[Subject]]:
        """Yield up to so many collections that no other caller changes during the block."""
        free = [one for one in self._subjects if not one.is_busy]
        taken = self.rng.sample(free, min(count, len(free)))
        for subject in taken:
            subject.is_busy = True
        try:
            yield taken
        finally:
            for subject in taken:
                subject.is_busy = False

    async def _write(self) -> None:
        """Advance one collection, or two in one transaction, and read at once. Other reads often meet the commit."""
        store, has_ended = self.rng.choice(self._stores), asyncio.Event()

        async def write(txn: AsyncTransaction) -> None:
            for subject in taken:
                await subject.write_next(txn)

        async def commit() -> None:
            try:
                with self.in_progress():
                    await self._client.transact(write)
            finally:
                has_ended.set()
            for subject in taken:
                subject.timeline.acknowledge()
            self.counts["commits"] += 1
            await self._read(store, taken[0], self.rng.choice(QUERIES))

        async def watch() -> None:
            for _ in range(_WATCHES_MAX):
                if not has_ended.is_set():
                    await self._read(store, taken[0], self.rng.choice(QUERIES))

        with self._taken(self.rng.choice([1, 1, 2])) as taken:
            if taken:
                steps = [watch, commit] if self.rng.random() < 0.4 else [commit]
                await self.together([partial(self._explained, step) for step in steps])

    async def _read_together(self, store: DocumentStore) -> None:
        """Read one collection in three tasks, some of which are cancelled."""

        async def read() -> None:
            await asyncio.sleep(self.rng.choice(_DELAYS_S))
            try:
                async with asyncio.timeout(self.rng.choice(_HASTY_S) if self.rng.random() < 0.1 else None):
                    await self._read(store, subject, self.rng.choice(QUERIES))
            except TimeoutError as error:
                if isinstance(error, ZkvError):
                    raise
                self.counts["cancelled reads"] += 1

        subject = self.rng.choice(self._subjects)
        with self.in_progress():
            await self.together([partial(self._explained, read)] * 3)

    async def _read(self, store: DocumentStore, subject: Subject, query: Query) -> None:
        reached = subject.timeline.reached
        try:
            result = await query.run(subject.handle(store))
        except NoSuchTenant:  # it can also follow a restore, if the call has bound the earlier tenant
            self.counts["missing tenants"] += 1
        else:
            subject.timeline.check(query, result, reached)
            self.counts[f"reads of the {subject.kind} collection"] += 1

    async def _read_by_copy(self, subject: Subject) -> None:
        before = self._pools[0].answered
        await self._read(self._stores[0], subject, QUERIES[0])
        if self._pools[0].answered == before:
            raise Unanswered(f"no copy answers for the {subject.kind} collection")

    async def _operate(self) -> None:
        """Sometimes replace a collection, or change its documents' form, its indexes or its shards."""
        draw, rng = self.rng.random(), self.rng
        with self._taken(int(draw < 0.6)) as taken:
            for subject in taken:
                if draw < 0.2:
                    self.counts[await self._replace(subject)] += 1
                    await self._divide(subject)
                elif draw < 0.35:
                    await subject.migrate()
                    self.counts["migrations"] += 1
                elif draw < 0.5:
                    await subject.change_index(rng.choice(["number", "tags"]), creates=rng.random() < 0.6)
                    self.counts["changed indexes"] += 1
                else:
                    await self._divide(subject)
        if draw > 0.9:
            rng.choice(self._pools).sweep()

    async def _replace(self, subject: Subject) -> str:
        way = self.rng.choice(["drops", "renames", "restores"])
        self._replacements += 1
        if way == "restores":
            await subject.restore()
        else:
            await subject.replace(_STATES_APART * self._replacements, renames=way == "renames")
        return way

    async def _divide(self, subject: Subject) -> None:
        """Add a border at or inside the collection, and remove the oldest of too many."""
        collection = await subject.current()
        assert collection is not None
        self.borders[:] = sorted({*self.borders[-8:], *collection.prefixes[::-5]})
        with suppress(InvalidRequest, NotPossible):  # an event has changed this border meanwhile
            if len(self._made) >= _BORDERS_MAX:
                await self._client.merge_shards(keys.TABLE, self._made.pop(0))
                self.counts["merges"] += 1
        with suppress(InvalidRequest, NotPossible):
            if subject.kind == CUT:
                self._made.append(collection.prefixes[0] + keys.DOCUMENT + encode_key(self.rng.randrange(1, IDS)))
                catalogue = Catalogue(environment, ALL_RIGHTS)
                await run(self._client.ask, cut_collection(catalogue, collection, self._made[-1:]))
                self.counts["cuts"] += 1
            else:
                self._made.append(collection.prefixes[self.rng.randrange(len(collection.prefixes)) // 2])
                await self._client.split_table(keys.TABLE, self._made[-1])
                self.counts["splits"] += 1
