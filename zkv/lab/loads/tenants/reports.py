"""Reports beside the calls of the load of tenants, and transfers whose sum each report must find unchanged.

Money moves among a shared account and two tenants that are never dropped. In the other tenants it only moves between
two collections, so a drop or a restore keeps the sum too. What a report shows of the orders and notes of a tenant is a
read in the history. So it must have each earlier commit, and nothing of a dropped tenant.
"""

import asyncio
import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final, NamedTuple, Protocol

import zkv
from zkv.client.documents.aio import AsyncCollection, run
from zkv.client.documents.blocking import new_store
from zkv.client.transactions.aio import AsyncTransaction
from zkv.documents.store.following.batches import Scope
from zkv.documents.store.following.follower import Follower
from zkv.errors import HistoryGone, NoSuchTenant
from zkv.lab.loads.driver import Document, Unanswered
from zkv.lab.loads.load import Step, WrongReply, persist
from zkv.lab.loads.tenants.billing import NOTE, ORDER, entries_of
from zkv.lab.loads.tenants.copy import Copy
from zkv.lab.loads.tenants.history import History
from zkv.lab.loads.tenants.model import EXISTS, HOLDS_JOBS, YES, Found, Listed, Statement

_BANKS: Final = ("north bank", "south bank")
PER_TENANT: Final = {"orders": True, "notes": True, "cash": True, "savings": True, "reserve": False}
_MONEY: Final = ("cash", "savings", "reserve")
_HASTY_S: Final = (0.002, 0.02, 0.1)
_Account = tuple[str | None, str]  # a tenant and a collection


class Report(NamedTuple):
    """The documents by collection and tenant, and for each tenant of the scope whether it holds its jobs, if known."""

    documents: Mapping[str, Mapping[str | None, Sequence[Document]]]
    tenants: Mapping[str, bool | None]


class Reader(Protocol):
    """Reads all collections of PER_TENANT at one moment."""

    async def read(self, tenant: str | None) -> Report:
        """Report on this tenant, or else on all."""


class CopyReader:
    """A `Reader` with copies in dicts, for the simulator. It sometimes loads a collection again."""

    def __init__(self, app: zkv.AsyncApp, rng: Random) -> None:
        self._app = app
        self._rng = rng
        self._copies: dict[str | None, Copy] = {}

    async def read(self, tenant: str | None) -> Report:
        """See `Reader`."""
        if tenant not in self._copies or self._rng.random() < 0.05:
            self._copies[tenant] = Copy(
                Follower(new_store(), Scope(self._app.name, tenant, tenant is None, with_copies=tenant is None))
            )
        copy = self._copies[tenant]
        if self._rng.random() < 0.15:
            copy.release(self._rng.choice(list(PER_TENANT)))
        for name, per_tenant in PER_TENANT.items():
            copy.source.need(name, per_tenant=per_tenant)
        moment = await run(self._app.client.ask, copy.refresh())
        documents = {name: copy.documents(name) for name in PER_TENANT}
        return Report(documents, {tenant: None} if tenant is not None and moment.tenant_id else dict(copy.tenants))


class SqlReader:
    """A `Reader` that runs `app.sql`."""

    def __init__(self, app: zkv.AsyncApp) -> None:
        self._app = app

    async def read(self, tenant: str | None) -> Report:
        """See `Reader`."""
        owners = {
            name: "tenant" if per_tenant and tenant is None else "NULL" for name, per_tenant in PER_TENANT.items()
        }
        queries = [
            f"SELECT '{name}' AS name, {owners[name]} AS owner, document::VARCHAR AS row FROM {name}" for name in owners
        ]
        queries += ["SELECT '', tenant, held::VARCHAR FROM tenants"] if tenant is None else []
        documents: dict[str, dict[str | None, list[Document]]] = {name: {} for name in PER_TENANT}
        tenants: dict[str, bool | None] = {}
        with self._app.tenant(tenant), suppress(NoSuchTenant):
            query, is_all = " UNION ALL ".join(queries), tenant is None
            rows = await self._app.sql(query, all_tenants=is_all, with_copies=is_all).to_list()
            tenants |= {} if tenant is None else {tenant: None}
            for name, owner, row in map(dict.values, rows):
                if name:
                    documents[name].setdefault(owner or tenant if PER_TENANT[name] else None, []).append(
                        json.loads(row)
                    )
                else:
                    tenants[owner] = json.loads(row)
        return Report(documents, tenants)


class Reports:
    """The transfers and reports of all processes. `names` has the tenants that the history knows."""

    def __init__(self, names: Sequence[str], history: History, rng: Random, counts: Counter[str]) -> None:
        self._names = names
        self._history = history
        self._rng = rng
        self._counts = counts
        self._accounts: dict[zkv.AsyncApp, dict[str, AsyncCollection]] = {}
        self._readers: list[Reader] = []
        self._acknowledged = Counter[_Account]()  # the transfers of the accounts that are never dropped

    async def prepare(self, apps: Sequence[zkv.AsyncApp], new_reader: Callable[[zkv.AsyncApp], Reader]) -> None:
        """Declare the accounts in the app of each process, and create the banks."""
        self._accounts = {
            app: {name: app.collection(name, per_tenant=PER_TENANT[name]) for name in _MONEY} for app in apps
        }
        self._readers = [new_reader(app) for app in apps]
        for bank in _BANKS:
            await apps[0].tenants.create(bank)

    def steps(self) -> list[Step]:
        """Return the steps of one caller that transfers money, and of one in each process that reports."""
        return [self._transfer, *[partial(self._report, reader) for reader in self._readers]]

    async def check(self) -> None:
        """Each process must get a report after the last fault."""
        for reader in self._readers:
            await persist(partial(self._check_report, reader, None))

    async def _transfer(self) -> None:
        rng, name, app = self._rng, self._rng.choice(self._names), self._rng.choice(list(self._accounts))
        lasting: list[_Account] = [(None, "reserve"), *[(bank, "cash") for bank in _BANKS]]
        accounts = rng.sample(lasting, 2) if rng.random() < 0.7 else [(name, "cash"), (name, "savings")]
        amount, ids = rng.randrange(1, 1_000), [rng.randrange(3) for _ in accounts]

        async def move(txn: AsyncTransaction) -> None:
            for (tenant, collection), change, number in zip(accounts, (amount, -amount), ids, strict=True):
                with app.tenant(tenant):
                    update = {"$inc": {"balance": change, "transfers": 1}}
                    await self._accounts[app][collection].within(txn).update_one({"_id": number}, update, upsert=True)

        await app.transact(move)
        self._acknowledged.update([one for one in accounts if one in lasting])
        self._counts["transfers"] += 1

    async def _report(self, reader: Reader) -> None:
        """Check a report on one tenant or on all. Sometimes an interrupted one precedes it."""
        tenant = self._rng.choice(self._names) if self._rng.random() < 0.3 else None
        try:
            if self._rng.random() < 0.2:
                with suppress(TimeoutError):
                    await asyncio.wait_for(reader.read(tenant), self._rng.choice(_HASTY_S))
            await self._check_report(reader, tenant)
        except HistoryGone as error:
            raise Unanswered(str(error), "none") from error

    async def _check_report(self, reader: Reader, tenant: str | None) -> None:
        before, call = self._acknowledged.copy(), self._history.begin()
        report = await reader.read(tenant)
        if report.tenants or tenant is None:
            _check_money(report, before, tenant)
        for name in self._names if tenant is None else [tenant]:
            for statements in _reads(report, name):
                call.statements = statements
                self._history.end(call, None)
        self._counts["reports on all tenants" if tenant is None else "reports on one tenant"] += 1


def _reads(report: Report, name: str) -> list[list[Statement]]:
    """Each collection is a read of its own. Commits in two shards need not have times in the order of the clock."""
    if name not in report.tenants:
        return [[Found(name, EXISTS, None)]]
    exists, held = Found(name, EXISTS, YES), report.tenants[name]
    reads: list[list[Statement]] = [
        [exists, Listed(name, prefix, entries_of(prefix, report.documents[collection].get(name, ())))]
        for collection, prefix in (("orders", ORDER), ("notes", NOTE))
    ]
    return reads if held is None else [*reads, [exists, Found(name, HOLDS_JOBS, YES if held else None)]]


def _check_money(report: Report, acknowledged: Counter[_Account], tenant: str | None) -> None:
    """A report on one tenant has the shared account, but not the banks."""
    balances, transfers = Counter[str | None](), Counter[_Account]()
    for collection, by_tenant in report.documents.items():
        for owner, documents in by_tenant.items():
            if owner is not None and owner not in report.tenants:
                raise WrongReply(f"a report on {list(report.tenants)} has {collection} of the tenant {owner}")
            balances[None if owner in _BANKS else owner] += sum([one.get("balance", 0) for one in documents])
            transfers[owner, collection] = sum([one.get("transfers", 0) for one in documents])
    if wrong := {owner: total for owner, total in balances.items() if total and (owner or tenant is None)}:
        raise WrongReply(f"a report has a part of a transfer: the sums are {wrong}")
    if missed := [one for one in acknowledged - transfers if tenant is None or one[0] is None]:
        raise WrongReply(f"a report lacks acknowledged transfers of {missed}")
