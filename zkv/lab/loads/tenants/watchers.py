"""Watchers in the load of tenants, which must miss and repeat nothing (rule 115).

Each write of a journal is a transaction with the next number. It changes the document `head`, inserts its number, and
deletes an earlier one. So a watcher knows its next change. Each `head` also names the one before, which a restored
tenant or a new one of the same name does not continue.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final

import zkv
from zkv.client.documents.aio import AsyncCollection
from zkv.client.tenants.context import tenant_if_set
from zkv.core.formats import apps, tenants
from zkv.errors import HistoryGone, NoSuchTenant
from zkv.lab.loads.driver import Document, Unanswered
from zkv.lab.loads.load import Step, WrongReply, expect, persist

_HEAD: Final = "head"
_NO_HEAD: Final[Document] = {"number": 0, "mark": ""}
_KEPT: Final = 2  # numbers
_IDLE_S: Final = 0.3
_WATCHERS: Final = 2


def _changes_of(number: int) -> list[tuple[str, object]]:
    changes: list[tuple[str, object]] = [("update" if number > 1 else "insert", _HEAD), ("insert", number)]
    return [*changes, ("delete", number - _KEPT)] if number > _KEPT else changes


class _Page:
    """A watcher of the tenant `name`, or with None of the shared journal, and what it has returned.

    Until its first change, `head` is from before the watcher began, and `listed` is the number from after that.
    """

    def __init__(self, name: str | None, tenant_id: str, watcher: zkv.AsyncWatcher[Document], head: Document) -> None:
        self.name, self.tenant_id, self.watcher, self.head = name, tenant_id, watcher, head
        self.listed = 0
        self.token = watcher.token
        self.due: deque[tuple[str, object]] = deque()  # the rest of the present commit

    def add(self, change: zkv.DocumentChange[Document]) -> None:
        """Raise WrongReply unless this is the next change."""
        what = f"after {self.head}, the watcher of {self.name}"
        if not self.due:
            head = change.document or {}
            if not self.head["number"] < head.get("number", 0) <= max(self.head["number"], self.listed) + 1:
                raise WrongReply(f"{what} with a list of {self.listed} returned {change}")
            if head["number"] == self.head["number"] + 1:
                expect(head["previous"], self.head["mark"], what)
            self.head, self.listed = head, 0
            self.due.extend(_changes_of(head["number"]))
        expect((change.operation, change.id), self.due.popleft(), what)
        self.token = change.token


class Watchers:
    """Writes the journals of the tenants with these names and a shared one, and follows them."""

    def __init__(self, names: Sequence[str], rng: Random, unique: Callable[[], str], counts: Counter[str]) -> None:
        self._names = [None, *names]
        self._rng, self._unique, self._counts = rng, unique, counts
        self._processes: Sequence[zkv.AsyncApp] = ()
        self._journals: dict[tuple[zkv.AsyncApp, bool], AsyncCollection] = {}
        self._pages: dict[int, _Page] = {}

    def prepare(self, processes: Sequence[zkv.AsyncApp]) -> None:
        """Declare the journals in the app of each process."""
        self._processes = processes
        for app in processes:
            self._journals[app, True] = app.collection("journal", per_tenant=True)
            self._journals[app, False] = app.collection("shared_journal")

    def steps(self) -> Sequence[Step]:
        """Return the steps of one writer and of the watchers."""
        return [self._write_watched, *[partial(self._follow, number) for number in range(_WATCHERS)]]

    def _draw(self, name: str | None) -> tuple[zkv.AsyncApp, AsyncCollection]:
        app = self._rng.choice(self._processes)
        return app, self._journals[app, name is not None]

    async def _write_watched(self) -> None:
        await self._write(self._rng.choice([page.name for page in self._pages.values()] or self._names))

    async def _write(self, name: str | None) -> Document:
        app, journal = self._draw(name)

        async def write(txn: zkv.AsyncTransaction) -> Document:
            own = journal.within(txn)
            last = await own.find_one({"_id": _HEAD}) or _NO_HEAD
            head = {"number": last["number"] + 1, "mark": self._unique(), "previous": last["mark"]}
            await own.replace_one({"_id": _HEAD}, head, upsert=True)
            await own.insert_one({"_id": head["number"]})
            await own.delete_one({"_id": head["number"] - _KEPT})
            return head

        with app.tenant(name):
            return await app.transact(write)

    async def _follow(self, number: int) -> None:
        """Read the changes until none comes, or cancel the wait. Sometimes go on from a token in another process."""
        if number not in self._pages:
            self._pages[number] = await self._open(self._rng.choice(self._names))
        page, draw = self._pages[number], self._rng.random()
        try:
            if draw < 0.25:
                await self._resume(page)
            with suppress(TimeoutError):
                async with asyncio.timeout(self._rng.choice([0.001, 0.02, 0.2, 1])):
                    await self._read(page, self._rng.choice([1, 2, 100, 100]))
        except (HistoryGone, NoSuchTenant) as error:
            await self._require_replaced(page, error)
            await self._pages.pop(number).watcher.close()
            self._counts["watchers of replaced tenants"] += 1

    async def _open(self, name: str | None) -> _Page:
        app, journal = self._draw(name)
        with app.tenant(name):
            head = await journal.find_one({"_id": _HEAD}) or _NO_HEAD
            watcher, tenant = await journal.watch(timeout_s=_IDLE_S), tenant_if_set(app.name)
            page = _Page(name, "" if tenant is None else tenant.id, watcher, head)
            page.listed = (await journal.find_one({"_id": _HEAD}) or _NO_HEAD)["number"]
        self._counts["watchers" if page.listed else "watchers before the collection"] += 1
        return page

    async def _resume(self, page: _Page) -> None:
        (app, journal), earlier = self._draw(page.name), page.watcher
        with app.tenant(page.name):
            page.watcher = await journal.watch(after=self._rng.choice([page.token, earlier.token]), timeout_s=_IDLE_S)
        await earlier.close()
        self._counts["resumed watchers"] += 1

    async def _read(self, page: _Page, count: int) -> None:
        for _ in range(count):
            if (change := await anext(page.watcher, None)) is None:
                return
            page.add(change)
            self._counts["watched changes"] += 1

    async def _is_replaced(self, page: _Page) -> bool:
        if page.name is None:
            return False
        app = self._processes[0]
        row = await app.client.get(tenants.row_key(app.name, page.name), table=apps.TABLE)
        return row is None or tenants.decode_record(row).id != page.tenant_id

    async def _require_replaced(self, page: _Page, error: Exception) -> None:
        if not await self._is_replaced(page):
            raise WrongReply(f"the watcher of {page.name} has ended, although its tenant exists: {error}")

    async def check(self) -> None:
        """Each watcher must reach a last write, or else raise an error because its tenant was replaced."""
        for page in self._pages.values():
            last = None
            if not await persist(partial(self._is_replaced, page)):
                last = await persist(partial(self._write, page.name))
            await persist(partial(self._reach, page, last))

    async def _reach(self, page: _Page, last: Document | None) -> None:
        try:
            await self._read(page, 1_000)
        except (HistoryGone, NoSuchTenant) as error:
            await self._require_replaced(page, error)
            return
        if last is None or page.due or page.head["number"] < last["number"]:
            raise Unanswered(f"the watcher of {page.name} stays at {page.head}, instead of {last or 'an error'}")

    async def close(self) -> None:
        """End the reads of the watchers."""
        for page in self._pages.values():
            await page.watcher.close()
