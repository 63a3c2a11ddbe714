"""Callers in two processes use the tenants of an app, while tenants are created and dropped, and shards are split.

One order of all calls must explain their results. A `with` block often makes a second call after a pause, and each
process has its own caches. So calls arrive after the drop of their tenant, and after the creation of its successor.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from random import Random
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.client.async_app import AsyncApp
from zkv.client.transactions.aio import AsyncTransaction
from zkv.core.formats import apps, tenants
from zkv.core.shardmap.key_groups import group_start
from zkv.errors import InvalidRequest, NoSuchTenant, NotPossible, ZkvError
from zkv.lab.loads.driver import Driver, Unanswered
from zkv.lab.loads.load import Load, Scale, Step, WrongReply, persist
from zkv.lab.loads.tenants.billing import NOTE, ORDER, RECEIPT, Billing, Records
from zkv.lab.loads.tenants.history import Call, History
from zkv.lab.loads.tenants.model import BLOCK, EXISTS, HOLDS_JOBS, YES, Dropped, Found, Present, Wrote
from zkv.lab.loads.tenants.operations import Operator
from zkv.lab.loads.tenants.reports import Reader, Reports, SqlReader
from zkv.lab.loads.tenants.watchers import Watchers
from zkv.lab.loads.tenants.worker import Worker, is_caused_by_faults
from zkv.net import machine

_Use = Callable[[Billing, Call], Awaitable[bool]]  # it returns False if it was refused as a duplicate
_UNKNOWN_MAX: Final = 3  # after so many calls of unknown effect, no call has a short timeout
_HASTY_S: Final = (0.005, 0.1)
_LEASE_S: Final = 1.5
_LATE_S: Final = (0.02, 0.3, 0.6)
_SHARDS_MAX: Final = 3  # that begin inside the app
_CRON: Final = "* * * * * *"


class Tenants(Load):
    """`clients` stand for processes. Their timeouts should outlast the faults. `slowness` multiplies the leases.

    `names` has two tenants in one partition, and two in another one. The first is never dropped, and the last begins
    with a signup. `borders` has keys at which a shard of the app can be split.
    """

    name = "tenants"

    def __init__(
        self, driver: Driver, rng: Random, scale: Scale, clients: Sequence[AsyncClient], app: str, slowness: float = 1
    ) -> None:
        super().__init__(driver, rng, scale)
        self.app = app
        self.names = _names(app)
        self.borders: list[bytes] = []
        self.history = History(driver.now_ns)
        self._clients = clients
        self._slowness = slowness
        self._records = Records(self.history, rng, self.unique, self.fail)
        self._operator = Operator(clients[0], app, self._records)
        self._cron = _CRON if rng.random() < 0.2 else None
        self._processes: list[Billing] = []
        self._workers: list[Worker] = []
        self._numbers = 0
        self._watchers = Watchers(self.names, rng, self.unique, self.counts)
        self._reports = Reports(self.names, self.history, rng, self.counts)

    def new_reader(self, app: AsyncApp) -> Reader:
        """Return what makes the reports of one process."""
        return SqlReader(app)

    async def prepare(self) -> None:
        """Create three tenants without collections, and start a worker."""
        lease_s = _LEASE_S * self._slowness
        # A slow worker cannot run the job of each tick, so its backlog would only grow.
        skips_ticks = self._slowness > 1
        self._processes = [
            Billing(client.app(self.app), self._records, lease_s=lease_s, cron=self._cron, skips_ticks=skips_ticks)
            for client in self._clients
        ]
        await self.together([partial(self._create, name) for name in self.names[:3]])
        self._watchers.prepare([billing.app for billing in self._processes])
        await self._reports.prepare([billing.app for billing in self._processes], self.new_reader)
        self._workers = [self._new_worker() for _ in range(self.rng.choice([1, 1, 1, 2]))]

    def steps(self) -> Sequence[Step]:
        """Return the steps of three callers and three operators, and those of the watchers and reports."""
        steps = (self._visit, self._visit, self._call, self._change_tenant, self._copy_tenant, self._change_cluster)
        return [partial(self._explained, step) for step in (*steps, *self._watchers.steps(), *self._reports.steps())]

    @contextmanager
    def in_progress(self, name: str) -> Iterator[None]:
        """The block makes a call in this tenant. The simulator aims its faults at it."""
        del name
        yield

    async def run_once(self, step: Step) -> None:
        """Run a step beside those of the callers."""
        with self._failing(), suppress(Unanswered):
            await self._explained(step)

    async def _explained(self, step: Step) -> None:
        try:
            await step()
        except NoSuchTenant:
            self.counts["missing tenants"] += 1
        except ZkvError as error:
            if is_caused_by_faults(error):
                raise Unanswered(str(error), error.effect) from error
            raise WrongReply(repr(error)) from error

    def _new_worker(self) -> Worker:
        return Worker(self.rng.choice(self._processes), self._records, self.counts, _LEASE_S * self._slowness)

    def _next_number(self) -> int:
        """Most numbers are drawn twice or more, so some orders are duplicates."""
        self._numbers += 1
        return self._numbers // 3

    async def _transact[T](self, billing: Billing, call: Call, run: Callable[[AsyncTransaction], Awaitable[T]]) -> T:
        """Run a transaction. The call keeps the statements of the last attempt."""
        before = call.statements[:]

        async def attempt(txn: AsyncTransaction) -> T:
            call.statements[:] = before
            return await run(txn)

        is_hasty = self.history.unknown < _UNKNOWN_MAX and self.rng.random() < 0.1
        return await billing.app.transact(attempt, timeout_s=self.rng.choice(_HASTY_S) if is_hasty else None)

    async def _call(self) -> None:
        await self.rng.choice([self._across, self._across, self._visit])()

    async def _visit(self) -> None:
        """Make one or two calls in one block. The second one must find the tenant of the first, or none."""
        billing, name, block = self.rng.choice(self._processes), self.rng.choice(self.names), BLOCK + self.unique()
        is_late = name != self.names[0] and self.rng.random() < 0.5
        with billing.app.tenant(name):
            with self.in_progress(name), self.history.call() as call:
                call.use(name)
                is_late &= await self._draw_use()(billing, call)
                if is_late:
                    call.add(Wrote(name, block, YES))
            if is_late:
                await asyncio.sleep(self.rng.choice(_LATE_S))
                await self._call_late(billing, name, block)

    async def _call_late(self, billing: Billing, name: str, block: str) -> None:
        try:
            with self.in_progress(name), self.history.call() as call:
                call.use(name, block)
                await self._draw_use()(billing, call)
                call.add(Wrote(name, block, None))
        except NoSuchTenant:
            self.counts["refused late calls"] += 1

    def _draw_use(self) -> _Use:
        uses = (self._order, self._change_note, self._read, self._page, self._add_session, self._use_jobs)
        return self.rng.choices(uses, [4, 3, 2, 3, 1, 2])[0]

    async def _order(self, billing: Billing, call: Call) -> bool:
        number, mark = self._next_number(), self.unique()
        is_placed = await self._transact(billing, call, lambda txn: billing.place(call, txn, number, mark))
        self.counts["orders" if is_placed else "duplicates"] += 1
        return is_placed

    async def _change_note(self, billing: Billing, call: Call) -> bool:
        number = self.rng.choice([0, 0, 1])
        if self.rng.random() < 0.3:
            await billing.delete_note(call, number)
            return True
        is_added = await billing.add_note(call, number)
        self.counts["notes" if is_added else "duplicates"] += 1
        return is_added

    async def _add_session(self, billing: Billing, call: Call) -> bool:
        del call
        await billing.add_session()
        self.counts["sessions"] += 1
        return True

    async def _use_jobs(self, billing: Billing, call: Call) -> bool:
        await (billing.remind() if self.rng.random() < 0.6 else billing.list_jobs(call))
        return True

    async def _read(self, billing: Billing, call: Call) -> bool:
        prefix = self.rng.choice([ORDER, NOTE, RECEIPT])
        if self.rng.random() < 0.5:
            await billing.read(call, None, prefix)
        else:
            await self._transact(billing, call, lambda txn: billing.read(call, txn, prefix))
        return True

    async def _page(self, billing: Billing, call: Call) -> bool:
        await billing.read_page(call)
        self.counts["pages"] += 1
        return True

    async def _across(self) -> None:
        """In one transaction, read or place an order in each of two tenants, and perhaps use the shared document."""
        billing, names = self.rng.choice(self._processes), self.rng.sample(self.names, 2)
        number, mark = self._next_number(), self.unique()
        writes, is_shared = [self.rng.random() < 0.5 for _ in names], self.rng.random() < 0.5

        async def run(txn: AsyncTransaction) -> None:
            for name, is_write in zip(names, writes, strict=True):
                with billing.app.tenant(name):
                    call.use(name)
                    await (billing.place(call, txn, number, mark) if is_write else billing.read(call, txn, ORDER))
                    if is_shared and name == names[-1]:
                        await (billing.note_in_ledger(call, txn, mark) if is_write else billing.read_ledger(call, txn))

        with self.in_progress(names[0]), self.history.call() as call:
            await self._transact(billing, call, run)
        self.counts["transactions across tenants"] += 1
        if is_shared and writes[-1]:
            self._records.queued.add(("", mark))

    async def _change_tenant(self) -> None:
        draw, name = self.rng.random(), self.rng.choice(self.names[1:])
        if draw < 0.3:
            await self.replace(name)
        elif draw < 0.6 and not await self._processes[0].app.tenants.exists(name):
            await self._begin_tenant(name)

    async def replace(self, name: str) -> None:
        """Drop a tenant, and create one of the same name."""
        await self._drop(name)
        await asyncio.sleep(self.rng.choice([0, 0, 0.1]))
        await self._begin_tenant(name)

    async def _begin_tenant(self, name: str) -> None:
        """Create a tenant, alone or by a signup. Sometimes two callers try that at once."""
        ways = self.rng.choices([self._create, self._sign_up], k=self.rng.choice([1, 1, 2]))
        await self.together([partial(way, name) for way in ways])

    async def _drop(self, name: str) -> None:
        with self.in_progress(name), self.history.call() as call:
            call.add(Dropped(name))
            existed = await self.rng.choice(self._processes).app.tenants.drop(name)
            call.statements[:] = [Present(name, EXISTS), Dropped(name)] if existed else []
        if not existed:
            self.history.overtaken(call, name)
        self.counts["drops"] += existed

    async def _create(self, name: str) -> None:
        with self.history.call() as call:
            call.add(Found(name, EXISTS, None), Wrote(name, EXISTS, YES))
            if not await self.rng.choice(self._processes).app.tenants.create(name):
                call.statements[:] = [Present(name, EXISTS)]

    async def _sign_up(self, name: str) -> None:
        """Create a tenant in the transaction that stores its first order."""
        billing, number, mark = self.rng.choice(self._processes), self._next_number(), self.unique()

        async def run(txn: AsyncTransaction) -> bool:
            if not await billing.app.tenants.within(txn).create(name):
                call.add(Present(name, EXISTS))
                return False
            call.add(Found(name, EXISTS, None), Wrote(name, EXISTS, YES))
            with billing.app.tenant(name):
                return await billing.place(call, txn, number, mark)

        try:
            with self.in_progress(name), self.history.call() as call:
                is_new = await self._transact(billing, call, run)
        except NoSuchTenant as error:
            raise WrongReply(f"a signup has not found its own tenant: {error}") from error
        self.counts["signups"] += is_new

    async def _copy_tenant(self) -> None:
        """Sometimes restore a tenant from a backup, release the jobs of a copy, or clean up."""
        draw, target = self.rng.random(), self.rng.choice(self.names[1:])
        if draw < 0.25:
            await self.restore(self.rng.choice([target, self.rng.choice(self.names)]), target)
        elif draw < 0.4:
            await self._release(target)
        elif draw < 0.5:
            await self._operator.clean_up()

    async def restore(self, source: str, target: str) -> None:
        """Save a tenant, and soon restore it under this name."""
        with self.in_progress(target):
            outcome = await self._operator.copy(source, target)
        self.counts[outcome] += 1

    async def _release(self, name: str) -> None:
        with self.history.call() as call:
            call.add(Present(name, EXISTS), Wrote(name, HOLDS_JOBS, None))
            has_held = await self.rng.choice(self._processes).app.tenants.release_jobs(name)
        self.counts["releases"] += has_held

    async def _change_cluster(self) -> None:
        """Sometimes replace a worker, as after a kill, or split or merge shards."""
        draw = self.rng.random()
        if draw < 0.07 and self.history.unknown < _UNKNOWN_MAX:
            self._workers.pop(0).kill()
            self._workers.append(self._new_worker())
            self.counts["killed workers"] += 1
        elif draw < 0.6:
            borders = await self._find_borders()
            if draw < 0.35:
                with suppress(InvalidRequest, NotPossible):  # another request has changed this border meanwhile
                    await self._change_border(borders)

    async def _find_borders(self) -> dict[str, list[bytes]]:
        """Return the keys at which a partition can be split, by their kind."""
        prefix = apps.app_prefix(tenants.partition_of(self.app, self.rng.choice(self.names)))
        rows = self.driver.client.scan(prefix=prefix, table=apps.TABLE)
        self.borders[:] = groups = sorted({group_start(key, b"/") async for key, _ in rows})
        borders: dict[str, list[bytes]] = {}
        for place, group in enumerate(groups):
            borders.setdefault(_kind_of_border(groups, place), []).append(group)
        return borders

    async def _change_border(self, borders: dict[str, list[bytes]]) -> None:
        client = self.driver.client
        starts = [info.start for info in (await client.shard_map()).shards if apps.app_of(info.start) == self.app]
        if len(starts) >= _SHARDS_MAX or (starts and self.rng.random() < 0.3):
            await client.merge_shards(apps.TABLE, self.rng.choice(starts))
            self.counts["merges"] += 1
        elif len(borders) > 2:
            kind = self.rng.choice(list(borders))
            await client.split_table(apps.TABLE, self.rng.choice(borders[kind]))
            self.counts[f"splits {kind}"] += 1

    async def check(self) -> None:
        """Wait for the last jobs, read all tenants, and search for an order that explains all calls."""
        stopped_s = machine.wall_s()
        await persist(self._operator.end_leases)
        await self.together([partial(persist, partial(self._finish_jobs, name)) for name in self.names])
        await persist(partial(self._require_jobs, stopped_s))
        await persist(self._require_upkeep)
        await self._watchers.check()
        await self._reports.check()
        for (tenant_id, tick), jobs in self._records.ticks.items():
            if len(jobs) > 1:
                self.fail(f"the tick {tick} of the tenant {tenant_id} has the jobs {sorted(jobs)}")
        if failure := self.history.contradiction():
            self.fail(failure)

    async def _finish_jobs(self, name: str) -> None:
        """Release the jobs of a tenant, and read all that it has. Raises Unanswered while an order has no receipt."""
        billing = self.rng.choice(self._processes)

        async def read(txn: AsyncTransaction) -> list[dict[str, str]]:
            call.statements.clear()
            call.use(name)
            return [await billing.read(call, txn, prefix) for prefix in (ORDER, RECEIPT, NOTE)]

        with billing.app.tenant(name), suppress(NoSuchTenant):
            await self._release(name)
            with self.history.call() as call:
                orders, receipts, _ = await billing.app.transact(read)
            if waiting := set(orders.values()) - set(receipts.values()):
                raise Unanswered(f"the jobs of the orders {sorted(waiting)} of the tenant {name} have not run")
            with self.history.call() as call:
                call.use(name)
                await billing.read_page(call)

    async def _require_jobs(self, since_s: float) -> None:
        """Raise Unanswered until the tenants that exist have run their jobs, and one for a recent tick."""
        rows = await self.driver.client.mget([tenants.row_key(self.app, name) for name in self.names], table=apps.TABLE)
        living = {tenants.decode_record(row).id for row in rows.values() if row is not None}
        if waiting := [job for job in self._records.queued - self._records.ran if job[0] in {"", *living}]:
            raise Unanswered(f"the jobs {sorted(waiting)} have not run in their tenants")
        served = {tenant_id for tenant_id, tick in self._records.ticks if tick > since_s - 1}
        if self._cron is not None and living - served:
            raise Unanswered(f"the schedule has no recent job in the tenants {sorted(living - served)}")

    async def _require_upkeep(self) -> None:
        """Raise Unanswered until the upkeep has deleted all sessions, and all rows of dropped tenants."""
        await self._operator.require_no_remains()
        for name in self.names:
            with self._processes[0].app.tenant(name), suppress(NoSuchTenant):
                if await self._processes[0].has_sessions():
                    raise Unanswered(f"the tenant {name} has a session that has not expired")

    async def close(self) -> None:
        """End the watchers and the workers."""
        await self._watchers.close()
        for worker in self._workers:
            worker.kill()


def _names(app: str) -> list[str]:
    """Within a partition, one name begins with the other."""

    def neighbour(name: str) -> str:
        longer = (f"{name}/{number}" for number in count())
        return next(one for one in longer if tenants.partition_of(app, one) == tenants.partition_of(app, name))

    others = (f"Möbel & Co. {number}" for number in count())
    other = next(one for one in others if tenants.partition_of(app, one) != tenants.partition_of(app, "acme"))
    return [neighbour("acme"), "acme", other, neighbour(other)]


def _kind_of_border(groups: Sequence[bytes], place: int) -> str:
    if not place:
        return "between partitions"
    before, after = tenants.id_in(groups[place - 1]), tenants.id_in(groups[place])
    if not before:
        return "between the catalogue, queues and tenants"
    return "inside a tenant" if before == after else "between tenants"
