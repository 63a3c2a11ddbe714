"""`zkv migrate` for one collection and for many tenants: `python -m tools.growth.migration`.

A migration and a new index run beside writers, and are killed twice. Each document must be changed once, and keep all
updates. With tenants, the command and the cluster may need 3 times the CPU time that the same documents need in one
collection.
"""

from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from functools import partial
from random import Random
from typing import Annotated

import zkv
from tools.harness import Bench, Figures, benchmark
from tools.harness.loads import repeating
from tools.harness.usage import (
    total_cpu_s,
)

_WRITERS = 2
_PAUSE_S = 0.1
_RATIO_MAX = 3


class Bank:
    """The accounts in groups of `size`. With `per_tenant`, each group is a tenant."""

    def __init__(self, client: zkv.Client, groups: int, size: int, *, per_tenant: bool) -> None:
        self.app = client.app("bank" if per_tenant else "single_bank")
        self.size, self.count = size, groups * size
        self.per_tenant = per_tenant
        self._accounts = self.app.collection("accounts", per_tenant=per_tenant)

    def tenant_of(self, number: int) -> str:
        """The names have the order of the accounts, in which the command takes them."""
        return f"{number // self.size:07}"

    @contextmanager
    def accounts_with(self, number: int) -> Iterator[zkv.Collection]:
        """Enter the tenant of this account."""
        with self.app.tenant(self.tenant_of(number)) if self.per_tenant else nullcontext():
            yield self._accounts

    def fill(self, first: int) -> None:
        """Store the group that begins with this account."""
        if self.per_tenant:
            self.app.tenants.create(self.tenant_of(first))
        with self.accounts_with(first) as accounts:
            numbers = range(first, first + self.size)
            accounts.insert_many({"_id": one, "cents": one, "changes": 0, "visits": 0} for one in numbers)

    def write(self, source: Random, visits: Counter[int], _: int) -> None:
        """Update a random document, and count that."""
        number = source.randrange(self.count)
        with self.accounts_with(number) as accounts:
            accounts.update_one({"_id": number}, {"$inc": {"visits": 1}})
        visits[number] += 1

    def is_changed(self, number: int) -> bool:
        """Whether the migration has reached this account."""
        with self.accounts_with(number) as accounts:
            return accounts.find_one({"_id": number, "changes": 1}) is not None

    def right_in(self, first: int, visits: Counter[int]) -> int:
        """Count the documents of a group that are changed once, have all updates, and are in the new index."""
        euros = {"$gte": (first - 0.5) / 100, "$lt": (first + self.size - 0.5) / 100}
        with self.accounts_with(first) as accounts:
            found = accounts.find({"euros": euros, "changes": 1}, hint="euros_1").to_list()
        return sum(
            one["euros"].to_decimal() * 100 == one["_id"] and one["visits"] == visits[one["_id"]] for one in found
        )


def _turn(bench: Bench, groups: int, size: int, *, per_tenant: bool) -> Figures:
    """Fill a new cluster, migrate it, and check its documents."""
    with bench.scope(), ThreadPoolExecutor(2 * _WRITERS) as threads:
        cluster = bench.cluster(1)
        bank, visits = (
            Bank(bench.client(cluster), groups, size, per_tenant=per_tenant),
            [Counter[int]() for _ in range(_WRITERS)],
        )
        firsts, name = range(0, bank.count, size), bank.app.name
        list(threads.map(bank.fill, firsts))
        migrate = partial(bench.run, cluster, "migrate", f"tools.growth.migration_app:{name}", check=False)
        before_s = total_cpu_s(cluster)
        with bench.scope():
            for seed, own in enumerate(visits):
                bench.enter(repeating(partial(bank.write, Random(seed), own), _PAUSE_S))
            runs = [migrate(kill_when=partial(bank.is_changed, bank.count // part), poll_s=_PAUSE_S) for part in (4, 2)]
            runs.append(migrate())
        cluster_s, updates = total_cpu_s(cluster) - before_s, sum(visits, Counter[int]())
        right = sum(threads.map(lambda first: bank.right_in(first, updates), firsts))
    bench.holds(f"{name}: two runs were killed, and the third passed", [run.code for run in runs] == [-9, -9, 0])
    bench.at_least(f"{name}: right documents after {updates.total():,} updates", right, bank.count)
    command_s, peak_mb = (
        sum(run.figures["command_cpu_s"] for run in runs),
        max(run.figures["command_mb"] for run in runs),
    )
    return {"cpu_s": command_s + cluster_s, "command_cpu_s": command_s, "command_mb": peak_mb}


@benchmark
def measure(bench: Bench, tenants: int = 10_000, documents: Annotated[int, "of each tenant"] = 20) -> None:
    """Migrate the same documents without and with tenants."""
    sides = {"one collection": False, "tenants": True}
    turns = {side: partial(_turn, bench, tenants, documents, per_tenant=one) for side, one in sides.items()}
    single, many = bench.compare("migration", turns, 1).values()
    bench.at_most("CPU time with tenants, over one collection", many["cpu_s"] / single["cpu_s"], _RATIO_MAX)
