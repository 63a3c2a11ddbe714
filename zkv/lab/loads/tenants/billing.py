"""The app of the load of tenants, as one process has it. Each operation adds its statements to a call.

An order has a job, which stores a receipt, and it invalidates the tenant's cached page. Notes are written outside
transactions. Orders and notes have unique numbers, and only their first writes create these collections.
Sessions expire, and the model does not have them.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC, datetime
from random import Random
from typing import Final

import zkv
from zkv.client.documents.aio import AsyncCollection
from zkv.client.tenants.context import current_tenant, tenant_if_set
from zkv.client.transactions.aio import AsyncTransaction
from zkv.documents.errors import Code, DocumentError
from zkv.lab.loads.driver import Document
from zkv.lab.loads.tenants.history import Call, History
from zkv.lab.loads.tenants.model import HOLDS_JOBS, SHARED, Found, Listed, Present, Wrote
from zkv.net import machine

ORDER: Final = "order "  # these begin the keys of the model
NOTE: Final = "note "
RECEIPT: Final = "receipt "
_LAST: Final = "last order"
_THINKING_S: Final = (0, 0, 0.02, 0.1)
JOB_CALL: Final = ContextVar[Call]("the transaction of a job")


@dataclass(slots=True)
class Records:
    """What all processes of the load share.

    `ticks` has the ids of the jobs, by the tenant's id and the tick. `queued` and `ran` have the jobs that write
    nothing, each as its tenant's id, which is "" for a shared job, and its mark.
    """

    history: History
    rng: Random
    unique: Callable[[], str]
    fail: Callable[[str], None]
    ticks: dict[tuple[str, float], set[str]] = field(default_factory=dict)
    queued: set[tuple[str, str]] = field(default_factory=set)
    ran: set[tuple[str, str]] = field(default_factory=set)


class Billing:
    """The declarations and operations of the app. The operations work in the tenant of the running code.

    With `skips_ticks`, a tenant gets no job of the schedule `cron` while its last one is unfinished.
    """

    def __init__(
        self, app: zkv.AsyncApp, records: Records, *, lease_s: float, cron: str | None, skips_ticks: bool
    ) -> None:
        self.app = app
        self._records = records
        numbers = [zkv.Index("number", unique=True)]
        self._orders = app.collection("orders", per_tenant=True, indexes=numbers)
        self._notes = app.collection("notes", per_tenant=True, indexes=numbers)
        self._receipts = app.collection("receipts", per_tenant=True)
        self._sessions = app.collection("sessions", per_tenant=True, indexes=[zkv.Index("until", expireAfterSeconds=0)])
        self._ledger = app.collection("ledger")
        self._page = app.memoize(ttl_s=3_600, name="page", lease_s=lease_s, wait_s=2, per_tenant=True)(self._render)
        task = app.task(max_attempts=1_000, backoff_s=0.01)
        self._book = task(name="book", per_tenant=True)(self._book_order)
        self._mail = task(name="mail", per_tenant=True, concurrency=1)(self._mail_order)
        self._audit = task(name="audit")(self._note_run)
        self._remind = task(name="remind", per_tenant=True)(self._note_run)
        if cron is not None:
            task(name="tick", per_tenant=True, cron=cron, skip_if_unfinished=skips_ticks)(self._tick)

    @property
    def _name(self) -> str:
        return current_tenant(self.app.name, "the load").name

    @property
    def _id(self) -> str:
        tenant = tenant_if_set(self.app.name)
        return "" if tenant is None else tenant.id

    async def place(self, call: Call, txn: AsyncTransaction, number: int, mark: str) -> bool:
        """Store an order with its job, and invalidate the page. Return False if an order has the number."""
        if not await self._insert(call, self._orders.within(txn), ORDER, number, mark):
            return False
        await (self._book if number % 3 else self._mail).within(txn).enqueue(number, mark)
        self._page.within(txn).invalidate()
        return True

    async def note_in_ledger(self, call: Call, txn: AsyncTransaction, mark: str) -> None:
        """Replace the shared document, and queue a shared job."""
        await self.read_ledger(call, txn)
        call.add(Wrote(SHARED, _LAST, mark))
        await self._ledger.within(txn).replace_one({"_id": _LAST}, {"mark": mark}, upsert=True)
        await self._audit.within(txn).enqueue(mark)

    async def read_ledger(self, call: Call, txn: AsyncTransaction) -> str | None:
        """Return the mark of the shared document."""
        found = await self._ledger.within(txn).find_one({"_id": _LAST})
        mark: str | None = None if found is None else found["mark"]
        call.add(Found(SHARED, _LAST, mark))
        return mark

    async def read(self, call: Call, txn: AsyncTransaction | None, prefix: str) -> dict[str, str]:
        """Return all orders, notes or receipts, as entries of the model."""
        collection = {ORDER: self._orders, NOTE: self._notes, RECEIPT: self._receipts}[prefix]
        found = await (collection if txn is None else collection.within(txn)).find().to_list()
        entries = entries_of(prefix, found)
        call.add(Listed(self._name, prefix, entries))
        return entries

    async def read_page(self, call: Call) -> None:
        """Read the cached page, which must have all orders."""
        call.add(Listed(self._name, ORDER, await self._page()))

    async def list_jobs(self, call: Call) -> None:
        """List the unfinished jobs of one task. Each must belong to an order of this tenant."""
        async for job in self.app.jobs(task="book"):
            assert job.arguments is not None
            call.add(Found(self._name, f"{ORDER}{job.arguments['number']}", job.arguments["mark"]))

    async def remind(self) -> None:
        """Queue a job outside a transaction."""
        mark = self._records.unique()
        await self._remind.using(delay_s=self._records.rng.choice([0, 0.2])).enqueue(mark)
        self._records.queued.add((self._id, mark))

    async def add_note(self, call: Call, number: int) -> bool:
        """Store a note. Return False if one has the number."""
        return await self._insert(call, self._notes, NOTE, number, self._records.unique())

    async def delete_note(self, call: Call, number: int) -> None:
        """Delete a note, if there is one with the number."""
        key = f"{NOTE}{number}"
        call.add(Wrote(self._name, key, None))
        deleted = await self._notes.find_one_and_delete({"number": number})
        call.statements.insert(-1, Found(self._name, key, None if deleted is None else deleted["mark"]))

    async def add_session(self) -> None:
        """Store a document that expires soon."""
        until = datetime.fromtimestamp(machine.wall_s() + self._records.rng.choice([-1, 0.5]), UTC)
        await self._sessions.insert_one({"_id": self._records.unique(), "until": until})

    async def has_sessions(self) -> bool:
        """Whether the tenant has a session that the upkeep has not deleted yet."""
        database = current_tenant(self.app.name, "a look at the sessions").database
        return await self.app.client.documents(database).sessions.find_one() is not None

    async def _insert(self, call: Call, collection: AsyncCollection, prefix: str, number: int, mark: str) -> bool:
        key = f"{prefix}{number}"
        call.add(Found(self._name, key, None), Wrote(self._name, key, mark))
        try:
            await collection.insert_one({"_id": mark, "number": number, "mark": mark})
        except DocumentError as error:
            if error.code != Code.DuplicateKey:
                raise
            call.statements[-2:] = [Present(self._name, key)]
            return False
        return True

    async def _think(self) -> None:
        await asyncio.sleep(self._records.rng.choice(_THINKING_S))

    async def _render(self) -> dict[str, str]:
        entries = entries_of(ORDER, await self._orders.find().to_list())
        await self._think()
        return entries

    async def _book_order(self, txn: AsyncTransaction, number: int, mark: str) -> None:
        """A job that takes effect once. The worker records its call, because the commit follows this function."""
        call = JOB_CALL.get()
        call.statements.clear()
        await self._think()
        self._add_receipt(call, number, mark)
        call.statements.insert(-1, Found(self._name, f"{RECEIPT}{number}", None))
        await self._receipts.within(txn).insert_one({"_id": self._records.unique(), "number": number, "mark": mark})

    async def _mail_order(self, number: int, mark: str) -> None:
        """A job without a transaction, which can run several times."""
        await self._think()
        with self._records.history.call() as call:
            self._add_receipt(call, number, mark)
            await self._receipts.replace_one({"_id": mark}, {"number": number, "mark": mark}, upsert=True)

    def _add_receipt(self, call: Call, number: int, mark: str) -> None:
        name = self._name
        call.add(Found(name, f"{ORDER}{number}", mark), Found(name, HOLDS_JOBS, None))
        call.add(Wrote(name, f"{RECEIPT}{number}", mark))

    async def _note_run(self, mark: str) -> None:
        self._records.ran.add((self._id, mark))

    async def _tick(self) -> None:
        job = zkv.current_job()
        assert job.tick is not None
        self._records.ticks.setdefault((self._id, job.tick.timestamp()), set()).add(job.id)


def entries_of(prefix: str, documents: Sequence[Document]) -> dict[str, str]:
    """No state of the model has a value with two marks, so it refuses two documents of one number."""
    entries: dict[str, str] = {}
    for one in documents:
        key = f"{prefix}{one['number']}"
        entries[key] = entries.get(key, "") + one["mark"]
    return entries
