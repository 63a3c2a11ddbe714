"""The shop takes orders under `honcho start` while nodes, web processes and workers are killed."""

import json
import os
import re
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from uuid import UUID

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.docs.pages import ROOT
from zkv.local.health import unhealthy_reason
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]

ORDERS = STOCK = 2_000
PRODUCTS, BUYERS = 10, 8
VICTIMS = ("node1", "web", "worker", "node2", "web", "runner", "node3", "web", "worker")
WEB_OFFSET = 90


class Shop:
    """The processes of the shop's Procfile, and the orders that they have acknowledged."""

    def __init__(self, directory: Path, port: int) -> None:
        self.address, self.log = f"127.0.0.1:{port}", directory / "honcho.log"
        self._data, self._port = directory / "data", port
        self.acknowledged: list[list[int]] = [[] for _ in range(PRODUCTS)]
        self.failures: list[object] = []
        environment = os.environ | {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "ZKV_ADDRESS": self.address,
            "ZKV_DATA": str(self._data),
            "ZKV_PORT": str(port),
            "WEB_PORT": str(port + WEB_OFFSET),
        }
        with self.log.open("w") as log:
            words = [sys.executable, "-um", "honcho", "start"]
            self.honcho = subprocess.Popen(words, cwd=ROOT / "examples/shop", env=environment, stdout=log, stderr=log)

    def request(self, method: str, path: str, body: object = None) -> str:
        """Repeat a request after a lost connection or the status 503, and return the body of its reply."""
        replies = []

        def succeeds() -> bool:
            assert self.honcho.poll() is None, self.log.read_text()[-5_000:]
            with closing(HTTPConnection("127.0.0.1", self._port + WEB_OFFSET, timeout=60)) as web:
                try:
                    web.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
                    reply = web.getresponse()
                    replies.append(reply.read().decode())
                except (OSError, HTTPException) as error:
                    self.failures.append(type(error).__name__)
                    return False
            assert reply.status in (200, 503), f"{method} {path}: {reply.status}; see {self.log}"
            if reply.status == 503:
                self.failures.append(503)
            return reply.status == 200

        wait_until(succeeds, f"{method} {path}", within_s=120)
        return replies[-1]

    def sold_by_page(self, sku: int) -> int:
        return STOCK - int(re.findall(r"(\d+) in stock", self.request("GET", f"/products/{sku}"))[0])

    def buy(self, number: int) -> None:
        """Place an order. Then check its page, and one that another buyer is about to change."""
        order = {"sku": str(number % PRODUCTS), "quantity": 1, "email": "ada@example.org"}
        self.request("PUT", f"/orders/{UUID(int=number)}", order)
        self.acknowledged[number % PRODUCTS].append(number)
        for sku in (number % PRODUCTS, (number + BUYERS // 2) % PRODUCTS):
            sold = len(self.acknowledged[sku])
            assert self.sold_by_page(sku) >= sold, "the page is stale"

    def kill(self, victim: str) -> None:
        """Send SIGKILL to a process. The test must start a node again; the others return by themselves."""
        if victim.startswith("node"):
            self.up("kill", victim)
        else:
            wait_until(lambda: self._kill_application(victim), f"a {victim} process runs")

    def up(self, action: str, node: str) -> None:
        subprocess.run([sys.executable, "-m", "zkv", "up", action, node, "--data", self._data], check=True)

    def _kill_application(self, victim: str) -> bool:
        log = self.log.read_text()
        started = {name: int(pid) for name, pid in re.findall(r"(\w+)\.1 started \(pid=(\d+)\)", log)}
        workers = children(started["worker"])
        pids = {
            "web": [pid for pid in children(started["web"]) if f"Started server process [{pid}]" in log],
            "worker": [pid for pid in workers if children(pid)],
            "runner": [pid for worker in workers for pid in children(worker)],
        }[victim]
        with suppress(IndexError, ProcessLookupError):
            os.kill(pids[0], signal.SIGKILL)
            return True
        return False


def children(parent: int) -> list[int]:
    lines = subprocess.check_output(["ps", "-A", "-o", "pid=", "-o", "ppid="], text=True).splitlines()
    return [int(pid) for pid, ppid in map(str.split, lines) if int(ppid) == parent]


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    pytest.importorskip("fastapi")
    with ClaimedPorts(1, beside=(1, 10, 20, 30, WEB_OFFSET)) as claimed:
        shop = Shop(tmp_path, claimed.ports[0])
        yield shop
        shop.honcho.terminate()
        shop.honcho.wait(60)


def buy_during_faults(shop: Shop, client: zkv.Client) -> None:
    """Place a share of the orders for each victim, and kill the victim after the first quarter of that share."""
    with ThreadPoolExecutor(BUYERS) as buyers:
        for turn, victim in enumerate(VICTIMS):
            wait_until(lambda: not unhealthy_reason(client, lag_max=1_000), "the cluster is healthy", within_s=120)
            numbers = range(ORDERS * turn // len(VICTIMS), ORDERS * (turn + 1) // len(VICTIMS))
            for count, _ in enumerate(buyers.map(shop.buy, numbers)):
                if count == len(numbers) // 4:
                    shop.kill(victim)
            if victim.startswith("node"):
                shop.up("start", victim)


def test_each_order_has_one_finished_job_and_no_page_is_stale(shop: Shop) -> None:
    for sku in range(PRODUCTS):
        shop.request("PUT", f"/products/{sku}", {"name": "Tea", "cents": 450, "stock": STOCK})
    wait_until(lambda: "The cluster serves" in shop.log.read_text(), "all nodes have joined")
    shop.failures.clear()
    with zkv.connect(shop.address, timeout_s=30) as client:
        buy_during_faults(shop, client)
        no_jobs = zkv.QueueCounts(ready=0, delayed=0, claimed=0, dead=0)
        documents, ids = client.documents("shop"), [UUID(int=number) for number in range(ORDERS)]
        wait_until(lambda: documents.sent_mails.count_documents({}) >= ORDERS, "all mails are sent", within_s=300)
        assert client.app("shop").queue("tasks:default").counts() == no_jobs
        assert sorted(order["_id"].as_uuid() for order in documents.orders.find()) == ids
        assert sorted(mail["order_id"].as_uuid() for mail in documents.sent_mails.find()) == ids
    assert [shop.sold_by_page(sku) for sku in range(PRODUCTS)] == [ORDERS // PRODUCTS] * PRODUCTS
    attempts = shop.log.read_text().count("You ordered")
    sys.stdout.write(f"{attempts} attempts of {ORDERS} jobs; repeated requests: {dict(Counter(shop.failures))}\n")
