"""The shop of `examples/` takes orders for hours, with a kill in each round: `python -m tools.growth.shop DIRECTORY`.

After a round, each of its orders must exist and have one mail. They are then deleted, so the data keeps its size, and
so must memory, disk space and the CPU time for an order. The coordinator and node1 are never killed, because a restart
would hide their growth. Another node gets all leaderships before it is killed.
"""

import os
import shutil
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Annotated
from uuid import UUID

import psutil

import zkv
from tests.cluster.waits import wait_until
from tests.examples.running_shop import BUYERS, PRODUCTS, SOURCE, Shop, running_shop
from tools.harness import Bench, Figures, benchmark
from tools.harness.results import medians
from tools.harness.usage import (
    Usage,
    disk_bytes,
    usage_of,
)
from zkv.core.client import admin
from zkv.local.health import unhealthy_reason

_VICTIMS = ("node2", "web", "worker", "node3", "runner")
_WAIT_S = 300
_GROWTH_MAX = 1.25
_EMAIL_BYTES = 3_000  # so that logs and caches reach their bounds early in the run
_SCHEDULED_TASK = """

ticks = shop.collection("ticks")


@shop.task(cron="* * * * *")
async def record_tick(txn: zkv.AsyncTransaction) -> None:
    await ticks.within(txn).insert_one({"job": zkv.current_job().id})
"""


class Rounds:
    """Places orders at a steady rate, and checks them."""

    def __init__(self, shop: Shop, client: zkv.Client, orders: int, round_s: float) -> None:
        self.placed = 0
        self._shop, self._client = shop, client
        self._orders, self._round_s = orders, round_s
        self._cpu_s: dict[int, float] = {}  # also of the processes that have ended

    def run(self, victim: str) -> Figures:
        """Return what all processes use in a round. A stale page, or a lost or doubled order or mail, fails it."""
        numbers = range(self.placed, self.placed + self._orders)
        wait_until(lambda: not unhealthy_reason(self._client, lag_max=1_000), "a healthy cluster", within_s=_WAIT_S)
        self._sample()
        cpu_before_s = sum(self._cpu_s.values())
        self._buy(numbers, victim)
        self.placed = numbers.stop
        self._check_and_delete(numbers)
        memory_mb = [usage.memory_bytes / 1e6 for usage in self._sample()]
        cpu_ms = 1_000 * (sum(self._cpu_s.values()) - cpu_before_s)
        memory = {"memory_mb": sum(memory_mb), "largest_process_mb": max(memory_mb)}
        return {"cpu_ms_per_order": cpu_ms / len(numbers), **memory, "disk_mb": disk_bytes(self._shop.data) / 1e6}

    def _buy(self, numbers: range, victim: str) -> None:
        began_s = time.monotonic()

        def buy_when_due(number: int) -> None:
            due_s = began_s + self._round_s * (number - numbers.start) / len(numbers)
            time.sleep(max(0, due_s - time.monotonic()))
            self._shop.buy(number, f"{os.urandom(_EMAIL_BYTES // 2).hex()}@example.org")

        with ThreadPoolExecutor(BUYERS) as buyers:
            for count, _ in enumerate(buyers.map(buy_when_due, numbers)):
                if count == len(numbers) // 4:
                    self._kill(victim)
                if count == len(numbers) // 2 and victim.startswith("node"):
                    self._shop.up("start", victim)

    def _kill(self, victim: str) -> None:
        if victim.startswith("node"):
            for shard in self._client.shard_map().shards:
                with suppress(zkv.ZkvError):  # the shard may be part of another change
                    self._client.ask(admin.transfer_leadership(shard.shard, victim), timeout_s=5)
        self._sample()
        self._shop.kill(victim)

    def _check_and_delete(self, numbers: range) -> None:
        documents, ids = self._client.documents("shop"), [UUID(int=number) for number in numbers]
        wait_until(lambda: documents.sent_mails.count_documents({}) >= len(ids), "all mails", within_s=_WAIT_S)
        mails = list(documents.sent_mails.find())
        assert sorted(order["_id"].as_uuid() for order in documents.orders.find()) == ids
        assert sorted(mail["order_id"].as_uuid() for mail in mails) == ids
        assert sum(map(self._shop.sold_by_page, range(PRODUCTS))) == self.placed
        documents.orders.delete_many({})
        documents.sent_mails.delete_many({"_id": {"$in": [mail["_id"] for mail in mails]}})  # a late double remains

    def _sample(self) -> list[Usage]:
        usages = {}
        for process in psutil.Process(self._shop.honcho.pid).children(recursive=True):
            with suppress(OSError, KeyError):  # it has just ended
                usages[process.pid] = usage_of(process.pid)
        self._cpu_s |= {pid: usage.cpu_s for pid, usage in usages.items()}
        return list(usages.values())


def _judge_jobs(bench: Bench, client: zkv.Client, minutes: int) -> None:
    """Check that no job remains, and that each minute had one tick. The last tick may be still to come."""
    queue, documents = client.app("shop").queue("tasks:default"), client.documents("shop")
    wait_until(lambda: queue.counts() == zkv.QueueCounts(ready=0, delayed=0, claimed=0, dead=0), "no job remains")
    ticks = [tick["job"] for tick in documents.ticks.find()]
    bench.at_most("late mails", documents.sent_mails.count_documents({}), 0)
    bench.at_most("doubled ticks", len(ticks) - len(set(ticks)), 0)
    bench.holds(f"{len(ticks)} ticks in {minutes} minutes", abs(len(ticks) - minutes) <= 1)


@benchmark
def measure(
    bench: Bench,
    directory: Path,
    rounds: Annotated[int, "at least one for each process that is killed", range(len(_VICTIMS), 10**6)] = 120,
    round_s: float = 60,
    orders: Annotated[int, "in each round"] = 200,
) -> None:
    """Run the rounds, and compare their last quarter with the second. In the first, logs and caches fill."""
    source = shutil.copytree(SOURCE, directory.resolve() / "shop")
    (source / "shop.py").write_text((SOURCE / "shop.py").read_text() + _SCHEDULED_TASK)
    shop = bench.enter(running_shop(source.parent, source))
    client = bench.enter(zkv.connect(shop.address, timeout_s=60))
    buying, used, first_minute = Rounds(shop, client, orders, round_s), [], time.time() // 60
    for number in range(rounds):
        victim = _VICTIMS[number % len(_VICTIMS)]
        used.append(buying.run(victim))
        bench.record(f"round {number + 1}, killed {victim}", used[-1])
    _judge_jobs(bench, client, int(time.time() // 60 - first_minute))
    quarter = rounds // 4
    early, late = medians(used[quarter : 2 * quarter]), medians(used[-quarter:])
    for name in early:
        bench.at_most(f"growth of {name}", late[name] / early[name], _GROWTH_MAX)
    bench.log(f"{buying.placed:,} orders; repeated requests: {dict(Counter(shop.failures))}")
