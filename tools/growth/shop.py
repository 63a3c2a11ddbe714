"""The shop of `examples/` takes orders for hours, with a kill in each round: `python -m tools.growth.shop DIRECTORY`.

After a round, each of its orders must exist and have one mail. They are then deleted, so the data keeps its size, and
so must memory, disk space and the CPU time for an order. The coordinator and node1 are never killed, because a restart
would hide their growth. Another node gets all leaderships before it is killed. Linux only.
"""

import argparse
import os
import shutil
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import NamedTuple
from uuid import UUID

import psutil

import zkv
from tests.cluster.waits import wait_until
from tests.examples.running_shop import BUYERS, PRODUCTS, SOURCE, Shop, running_shop
from tools.criteria import report
from tools.growth.usage import Usage, disk_bytes, usage_of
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


class Round(NamedTuple):
    """What all processes of the Procfile used in a round."""

    cpu_ms_per_order: float
    memory_mb: float
    largest_process_mb: float
    disk_mb: float


class Rounds:
    """Places orders at a steady rate, and checks them."""

    def __init__(self, shop: Shop, client: zkv.Client, orders: int, round_s: float) -> None:
        self.placed = 0
        self._shop, self._client = shop, client
        self._orders, self._round_s = orders, round_s
        self._cpu_s: dict[int, float] = {}  # also of the processes that have ended

    def run(self, victim: str) -> Round:
        """Run a round. Raises AssertionError for a stale page, and for a lost or doubled order or mail."""
        numbers = range(self.placed, self.placed + self._orders)
        wait_until(lambda: not unhealthy_reason(self._client, lag_max=1_000), "a healthy cluster", within_s=_WAIT_S)
        self._sample()
        cpu_before_s = sum(self._cpu_s.values())
        self._buy(numbers, victim)
        self.placed = numbers.stop
        self._check_and_delete(numbers)
        memory_mb = [usage.memory_bytes / 1e6 for usage in self._sample()]
        cpu_ms = 1_000 * (sum(self._cpu_s.values()) - cpu_before_s)
        return Round(cpu_ms / len(numbers), sum(memory_mb), max(memory_mb), disk_bytes(self._shop.data) / 1e6)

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


def growth_targets(rounds: list[Round]) -> dict[str, bool]:
    """Compare the last quarter of the rounds with the second. In the first, logs and caches fill."""
    quarter, targets = len(rounds) // 4, {}
    for name, values in zip(Round._fields, zip(*rounds, strict=True), strict=True):
        early, late = median(values[quarter : 2 * quarter]), median(values[-quarter:])
        targets[f"growth of {name}: from {early:.1f} to {late:.1f}"] = late <= _GROWTH_MAX * early
    return targets


def job_targets(client: zkv.Client, minutes: int) -> dict[str, bool]:
    """Check that no job remains, and that each minute had one tick. The last tick may be still to come."""
    queue, documents = client.app("shop").queue("tasks:default"), client.documents("shop")
    wait_until(lambda: queue.counts() == zkv.QueueCounts(ready=0, delayed=0, claimed=0, dead=0), "no job remains")
    ticks = [tick["job"] for tick in documents.ticks.find()]
    return {
        "no late mail": documents.sent_mails.count_documents({}) == 0,
        "no doubled tick": len(set(ticks)) == len(ticks),
        f"{len(ticks)} ticks in {minutes} minutes": abs(len(ticks) - minutes) <= 1,
    }


def main() -> int:
    """Run the rounds. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=lambda text: Path(text).resolve())
    parser.add_argument("--rounds", type=int, default=120)
    parser.add_argument("--round-s", type=float, default=60)
    parser.add_argument("--orders", type=int, default=200, help="in each round")
    options = parser.parse_args()
    if options.rounds < len(_VICTIMS):
        parser.error(f"--rounds must be at least {len(_VICTIMS)}, one for each process that is killed")
    source = shutil.copytree(SOURCE, options.directory / "shop")
    (source / "shop.py").write_text((SOURCE / "shop.py").read_text() + _SCHEDULED_TASK)
    with running_shop(options.directory, source) as shop, zkv.connect(shop.address, timeout_s=60) as client:
        rounds, results = Rounds(shop, client, options.orders, options.round_s), []
        first_minute = time.time() // 60
        for number in range(options.rounds):
            victim = _VICTIMS[number % len(_VICTIMS)]
            results.append(rounds.run(victim))
            figures = ", ".join(f"{name} {value:.1f}" for name, value in results[-1]._asdict().items())
            print(f"round {number + 1}, killed {victim}: {figures}", flush=True)
        targets = job_targets(client, int(time.time() // 60 - first_minute)) | growth_targets(results)
    print(f"{rounds.placed:,} orders; repeated requests: {dict(Counter(shop.failures))}")
    return report(targets)


if __name__ == "__main__":
    sys.exit(main())
