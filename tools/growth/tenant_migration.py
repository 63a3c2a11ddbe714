"""`zkv migrate` for many tenants: `python -m tools.growth.tenant_migration --tenants 10000`. Linux only.

A migration and a new index run beside writers, and are killed twice. Each document must be changed once, and keep all
updates. The command and the cluster may need 3 times the CPU time that the same documents need in one collection.
"""

import argparse
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from random import Random
from threading import Event
from typing import NamedTuple

import zkv
from tools.criteria import report
from tools.growth.usage import total_cpu_s
from zkv.testing import Cluster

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

    def write(self, seed: int, ended: Event) -> Counter[int]:
        """Update random documents until the end. Returns the number of updates of each."""
        source, visits = Random(seed), Counter[int]()
        while not ended.wait(_PAUSE_S):
            number = source.randrange(self.count)
            with self.accounts_with(number) as accounts:
                accounts.update_one({"_id": number}, {"$inc": {"visits": 1}})
            visits[number] += 1
        return visits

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


class Result(NamedTuple):
    """The exit codes of the runs, their CPU time with that of the cluster, and the number of right documents."""

    codes: list[int]
    cpu_s: float
    right: int


def migrate(address: str, bank: Bank, kill_at: int | None) -> int:
    """Run the command until it has changed the document `kill_at`, and return its exit code."""
    module = f"tools.growth.tenant_migration_app:{bank.app.name}"
    with subprocess.Popen([sys.executable, "-m", "zkv", "migrate", module, "--address", address]) as process:
        while kill_at is not None and process.poll() is None:
            if bank.is_changed(kill_at):
                process.kill()
            with suppress(subprocess.TimeoutExpired):
                process.wait(_PAUSE_S)
    return process.returncode


def measure(groups: int, size: int, *, per_tenant: bool) -> Result:
    """Fill a new cluster, migrate it, and check its documents."""
    with Cluster(nodes=1) as cluster, zkv.connect(cluster.address, timeout_s=60) as client:
        bank, ended = Bank(client, groups, size, per_tenant=per_tenant), Event()
        firsts = range(0, bank.count, size)
        with ThreadPoolExecutor(2 * _WRITERS) as threads:
            list(threads.map(bank.fill, firsts))
            before, cluster_s = os.times(), -total_cpu_s(cluster)
            writers = [threads.submit(bank.write, seed, ended) for seed in range(_WRITERS)]
            try:
                codes = [migrate(cluster.address, bank, at) for at in (bank.count // 4, bank.count // 2, None)]
            finally:
                ended.set()
            after, cluster_s = os.times(), cluster_s + total_cpu_s(cluster)
            visits = sum((writer.result() for writer in writers), Counter[int]())
            right = sum(threads.map(lambda first: bank.right_in(first, visits), firsts))
    own_s = after.children_user + after.children_system - before.children_user - before.children_system
    print(f"{bank.app.name}: zkv migrate {own_s:.1f} s of CPU, cluster {cluster_s:.1f} s; {visits.total():,} updates")
    return Result(codes, own_s + cluster_s, right)


def main() -> int:
    """Run the measurement, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tenants", type=int, default=10_000)
    parser.add_argument("--documents", type=int, default=20, help="of each tenant")
    options = parser.parse_args()
    single, many = (measure(options.tenants, options.documents, per_tenant=one) for one in (False, True))
    count, ratio = options.tenants * options.documents, many.cpu_s / single.cpu_s
    return report(
        {
            "two runs were killed, and the third passed": single.codes == many.codes == [-9, -9, 0],
            f"{many.right:,} of {count:,} documents were changed once and indexed": single.right == many.right == count,
            f"the tenants needed {ratio:.2f} times the CPU time of one collection": ratio <= _RATIO_MAX,
        }
    )


if __name__ == "__main__":
    sys.exit(main())
