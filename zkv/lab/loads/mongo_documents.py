"""MongoDB clients that share documents: arrays that only grow, a bank, and a queue of jobs."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final

from zkv.lab.loads.driver import Document, Driver, MongoSession, Refused, Unanswered
from zkv.lab.loads.load import Scale, Step, expect, persist, unpadded
from zkv.lab.loads.mongo_load import MongoLoad, all_of, count, create_indexes, update
from zkv.testing.checkers import list_append
from zkv.testing.checkers.cleared_list import Span
from zkv.testing.checkers.list_append import Elements, ListTransaction

_CLIENTS: Final = 3
_LISTS: Final = 3  # a generation has so many lists
_ROOMS: Final = ("seats", "tables")
_SEATS: Final = 2
_FUNDS: Final = 4
_REPETITIONS: Final = 4


class Appends(MongoLoad):
    """Appends to arrays with `$push`, by retryable writes and in transactions, in unsharded and sharded collections."""

    name = "mongo appends"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._history: list[ListTransaction] = []
        self._generation = -1  # the last one whose documents exist

    async def prepare(self) -> None:
        """Shard one collection, and create the first documents."""
        await self.shard("spread")
        await self._create(0)

    async def _create(self, generation: int) -> None:
        for key in _keys(generation):
            collection, name = key.split("/")
            with suppress(Refused):  # an earlier attempt has done it
                await self.command({"insert": collection, "documents": [{"_id": name, "name": name, "log": []}]})
        self._generation = max(self._generation, generation)

    def steps(self) -> Sequence[Step]:
        """Return the steps of the clients, which all append and read."""
        return [self._step] * _CLIENTS

    async def _step(self) -> None:
        if len(self._history) // (_LISTS * self.scale.key_uses) > self._generation:
            await self._create(self._generation + 1)
        transaction = ListTransaction(self.unique(), self.driver.now_ns())
        self._history.append(transaction)
        keys = self.rng.sample(_keys(self._generation), self.rng.choice((1, 1, 1, 2, 3)))
        transaction.appends = {key: transaction.name for key in keys if self.rng.random() < 0.7}
        reads: dict[str, Elements] = {}

        async def run(session: MongoSession) -> None:
            for key in keys:
                await self._use(session, key, transaction, reads, is_alone=len(keys) == 1)

        with self.recorded(transaction):
            if len(keys) > 1:
                await self.transact(run)
            else:
                async with self.session(is_hasty=self.rng.random() < 0.5) as session:
                    await run(session)
        transaction.reads = reads

    async def _use(
        self,
        session: MongoSession,
        key: str,
        transaction: ListTransaction,
        reads: dict[str, Elements],
        *,
        is_alone: bool,
    ) -> None:
        collection, name = key.split("/")
        where, push = {self.rng.choice(("_id", "name")): name}, {"$push": {"log": self.padded(transaction.name)}}
        write = session.write if is_alone else session.command
        if key not in transaction.appends:
            found = await all_of(session, await session.command({"find": collection, "filter": where}))
            expect(len(found), 1, f"the number of documents with {where}")
            reads[key] = _elements(found[0])
        elif self.rng.random() < 0.5:
            reply = await write(update(collection, where, push))
            expect((reply["n"], reply["nModified"]), (1, 1), f"the update of {transaction.name}")
        else:
            before = (await write({"findAndModify": collection, "query": where, "update": push}))["value"]
            expect(before and before["_id"], name, f"the findAndModify of {transaction.name}")
            reads[key] = _elements(before)

    async def check(self) -> None:
        """Read the final arrays, and record a failure for each violation of strict serializability."""
        final: dict[str, Elements] = {}
        for collection in ("plain", "spread"):
            documents = await persist(partial(self.read, {"find": collection}))
            final |= {f"{collection}/{document['_id']}": _elements(document) for document in documents}
        self.fail(*list_append.violations(self._history, final))


def _keys(generation: int) -> list[str]:
    return [f"{'spread' if number else 'plain'}/{generation}-{number}" for number in range(_LISTS)]


def _elements(document: Document) -> Elements:
    return tuple(map(unpadded, document["log"]))


class Bank(MongoLoad):
    """Transfers money between accounts that must sum to 0, and books seats only while a count is below its limit.

    The function of a transaction must see the right sum even if its commit would fail.
    """

    name = "mongo bank"
    _accounts: Final = (("accounts", "ada"), ("accounts", "bob"), ("savings", "eve"))

    async def prepare(self) -> None:
        """Create the accounts, an index on the seats, and the sharded collection of funds."""
        for collection, owner in self._accounts:
            await self.command(update(collection, {"_id": owner}, {"$setOnInsert": {"balance": 0}}, upsert=True))
        await self.command(create_indexes("seats", "guest"))
        await self.shard("funds")
        for number in range(_FUNDS):
            await self.command(update("funds", {"_id": number}, {"$setOnInsert": {"balance": 0}}, upsert=True))

    def steps(self) -> Sequence[Step]:
        """Return the steps of the clients that transfer, audit and book."""
        return [partial(self.transact, run, _REPETITIONS) for run in (self._transfer, self._transfer, self._audit)] + [
            self._book,
            self._audit_by_command,
        ]

    async def _balance(self, session: MongoSession, collection: str, owner: str) -> int:
        [account] = await all_of(session, await session.command({"find": collection, "filter": {"_id": owner}}))
        return int(account["balance"])

    async def _transfer(self, session: MongoSession) -> None:
        amount = self.rng.randint(1, 9)
        for (collection, owner), change in zip(self.rng.sample(self._accounts, 2), (amount, -amount), strict=True):
            balance = await self._balance(session, collection, owner) + change
            await session.command(update(collection, {"_id": owner}, {"$set": {"balance": balance}}))

    async def _audit(self, session: MongoSession) -> None:
        balances = [await self._balance(session, *account) for account in self._accounts]
        expect(sum(balances), 0, f"in a transaction, the sum of {balances}")

    async def _audit_by_command(self) -> None:
        """Check that one read command sees one moment of a sharded collection, while a transfer runs."""
        change = self.rng.randint(1, 9)

        async def transfer(session: MongoSession) -> None:
            for number, amount in zip(self.rng.sample(range(_FUNDS), 2), (change, -change), strict=True):
                await session.command(update("funds", {"_id": number}, {"$inc": {"balance": amount}}))

        async def audit() -> None:
            total = {"$group": {"_id": 1, "balance": {"$sum": "$balance"}}}
            commands: list[Document] = [{"find": "funds"}, {"aggregate": "funds", "pipeline": [total], "cursor": {}}]
            found = await self.read(self.rng.choice(commands))
            expect(sum(document["balance"] for document in found), 0, f"by one command, the sum of {found}")

        await self.together([partial(self.transact, transfer), audit, audit])

    async def _book(self) -> None:
        """Let three transactions compete for the free seats of a room, and check that it is not overbooked.

        The room "tables" also has documents that are no bookings, so its count needs a filter.
        """
        room = self.rng.choice(_ROOMS)
        await self.command({"delete": room, "deletes": [{"q": {}, "limit": self.rng.choice((0, 1))}]})
        with suppress(Unanswered):
            await self.together(
                [*[partial(self.transact, partial(self._take_seat, room), _REPETITIONS)] * 3, self._wait]
            )
        await self.transact(partial(self._seats_taken, room))

    async def _wait(self) -> None:
        await self.command({"insert": "tables", "documents": [{"_id": self.unique(), "booked": False}]})

    async def _seats_taken(self, room: str, session: MongoSession) -> int:
        command = count(room) if room == "seats" else count(room, booked=True)
        taken = sum(group["n"] for group in await all_of(session, await session.command(command)))
        expect(taken <= _SEATS, True, f"whether {taken} bookings fit {_SEATS} seats")
        return int(taken)

    async def _take_seat(self, room: str, session: MongoSession) -> None:
        if await self._seats_taken(room, session) < _SEATS:
            await session.command({"insert": room, "documents": [{"_id": self.unique(), "booked": True}]})

    async def check(self) -> None:
        """Check the sum of the accounts and the number of bookings once more."""
        await persist(partial(self.transact, self._audit))
        for room in _ROOMS:
            await persist(partial(self.transact, partial(self._seats_taken, room)))


class Queue(MongoLoad):
    """Producers insert jobs, and workers claim them. A retry must get the reply of the attempt that took effect."""

    name = "mongo queue"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._inserts: list[Span] = []
        self._claims: dict[str, Span] = {}  # by the name that a claim writes into its job

    async def prepare(self) -> None:
        """Create the indexes of the jobs."""
        await self.command(create_indexes("jobs", "state", "token", unique="token"))

    def steps(self) -> Sequence[Step]:
        """Return the steps of one producer and two workers."""
        return [self._insert, self._claim, self._claim]

    async def _insert(self) -> None:
        jobs = tuple(self.unique() for _ in range(self.rng.choice((1, 1, 2, 4))))
        self._inserts.append(Span(self.driver.now_ns(), elements=jobs))
        documents = [
            {"_id": job, "token": job, "state": "ready", "claims": [], "text": self.padded("")} for job in jobs
        ]
        with self.recorded(self._inserts[-1]):
            reply = await self.write({"insert": "jobs", "documents": documents, "ordered": self.rng.random() < 0.5})
        expect(reply["n"], len(jobs), f"the insert of {jobs}")

    async def _claim(self) -> None:
        name = self.unique()
        claim = self._claims[name] = Span(self.driver.now_ns())
        change = {"$set": {"state": "taken"}, "$push": {"claims": name}}
        with self.recorded(claim):
            reply = await self.write({"findAndModify": "jobs", "query": {"state": "ready"}, "update": change})
        claim.elements = (reply["value"]["_id"],) if reply["value"] else ()

    async def check(self) -> None:
        """Check that no job is lost or claimed twice, and that each claim has returned the job that it took."""
        jobs = {job["_id"]: job["claims"] for job in await persist(partial(self.read, {"find": "jobs"}))}
        done = [job for insert in self._inserts if insert.effect == "done" for job in insert.elements]
        self.fail(*(f"lost: job {job} was inserted" for job in done if job not in jobs))
        self.fail(*(f"doubled: job {job} has the claims {names}" for job, names in jobs.items() if len(names) > 1))
        claimed: dict[str, list[str]] = {}
        for job, name in [(job, name) for job, names in jobs.items() for name in names]:
            claimed.setdefault(name, []).append(job)
        for name, claim in self._claims.items():
            found = tuple(claimed.get(name, ()))
            if len(found) > 1 or (claim.effect != "unknown" and found != claim.elements):
                self.fail(f"the claim {name} has taken {found}; its answer was {claim.elements} ({claim.effect})")
