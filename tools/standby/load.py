"""A load with transfers, tenants, jobs, TTLs, large values, splits, merges, and tables that come and go."""

import random
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import zkv
from zkv.core.client import admin
from zkv.testing import Cluster

_ACCOUNTS = [(table, f"{letter}/account") for table in ("east", "west") for letter in "bhpw"]
_BALANCE = 100
_LARGE_BYTES = 1_200_000
TOTAL = _BALANCE * len(_ACCOUNTS)


def prepare(client: zkv.Client) -> None:
    """Create the tables and the accounts."""
    client.drop_table("default")  # its many shards would only slow the run
    client.create_table("east", "range", splits=["m"], delimiter="/")
    client.create_table("west", "hash", shards=2)
    for table, key in _ACCOUNTS:
        client.put(key, str(_BALANCE), table=table)


def total(client: zkv.Client) -> int:
    """Return the sum of all accounts, which no transfer changes."""
    return sum(int(client.get(key, table=table) or 0) for table, key in _ACCOUNTS)


class Load:
    """Writes to one cluster. `receipts` has the key, in the table `west`, of each acknowledged transfer."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.receipts: list[str] = []
        self._cluster = cluster
        self._random = random.Random(seed)
        self._seed = seed

    @contextmanager
    def running(self) -> Iterator[None]:
        """Write during the block. Errors of the cluster are expected."""
        ended = threading.Event()

        def repeat(pause_s: float, *steps: Callable[[], object]) -> None:
            while not ended.wait(pause_s):
                with suppress(zkv.ZkvError):
                    self._random.choice(steps)()

        self._app = zkv.App("shop", self._cluster.address, timeout_s=2, wait_s=2)
        self._orders = self._app.collection("orders", per_tenant=True, indexes=[zkv.Index("cents")])
        self._ship = self._app.task(per_tenant=True, name="ship")(_ship)
        with self._cluster.client(timeout_s=2) as self._client, ThreadPoolExecutor() as threads:
            loads = [
                threads.submit(repeat, 0.02, self._transfer),
                threads.submit(repeat, 0.02, self._expiring, self._expiring, self._delete, self._job),
                threads.submit(repeat, 0.05, self._order),
                threads.submit(
                    repeat, 0.5, self._large, self._split, self._split, self._merge, self._table, self._drop
                ),
            ]
            try:
                yield
            finally:
                ended.set()
        self._app.client.close()
        for load in loads:
            load.result()

    def _key(self) -> tuple[str, str]:
        return self._random.choice(("east", "west")), f"{self._random.choice('aeimrx')}/{self._random.randrange(40)}"

    def _transfer(self) -> None:
        accounts, receipt = self._random.sample(_ACCOUNTS, 2), f"receipt/{self._seed}/{self._random.getrandbits(40)}"

        def transfer(txn: zkv.Transaction) -> None:
            for (table, key), amount in zip(accounts, (-7, 7), strict=True):
                txn.put(key, str(int(txn.get(key, table=table) or 0) + amount), table=table)
            txn.put(receipt, "", table="west")

        self._client.transact(transfer, timeout_s=2)
        self.receipts.append(receipt)

    def _expiring(self) -> None:
        table, key = self._key()
        ttl_s = self._random.choice((0.5, 3, 60, 3_600, None))
        if self._random.random() < 0.2:
            self._client.expire(key, ttl_s, table=table)
        else:
            self._client.put(key, self._random.randbytes(20), table=table, ttl_s=ttl_s)

    def _delete(self) -> None:
        table, key = self._key()
        self._client.delete(key, table=table)

    def _large(self) -> None:
        table, ttl_s = self._key()[0], self._random.choice((3_600, None))
        self._client.put("l/large", self._random.randbytes(_LARGE_BYTES), table=table, ttl_s=ttl_s)

    def _job(self) -> None:
        queue = self._client.queue("mail")
        queue.put("letter", delay_s=self._random.choice((0, 1, 600)))
        if (job := queue.claim(timeout_s=0.05)) is not None and self._random.random() < 0.8:
            job.ack()

    def _order(self) -> None:
        name, draw = f"t{self._random.randrange(3)}", self._random.random()
        if name not in self._app.tenants:
            self._app.tenants.create(name)
        elif draw < 0.03:
            self._app.tenants.drop(name)
        else:
            with self._app.tenant(name):
                self._orders.insert_one({"cents": self._random.randrange(1_000)})
                self._ship.enqueue(1)

    def _border(self) -> tuple[str, str]:
        return self._key()[0], f"{self._random.choice('fmt')}/"

    def _split(self) -> None:
        self._client.ask(admin.split_table(*self._border())).result()

    def _merge(self) -> None:
        self._client.ask(admin.merge_shards(*self._border())).result()

    def _table(self) -> None:
        with suppress(zkv.TableExists):
            self._client.create_table("brief", "range")
        self._client.put(self._key()[1], "", table="brief", ttl_s=600)

    def _drop(self) -> None:
        self._client.drop_table("brief")


def _ship(parcels: int) -> None:
    """No worker runs this, so its jobs stay."""
