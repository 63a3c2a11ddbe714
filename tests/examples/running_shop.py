"""Runs the shop of `examples/` under `honcho start`, buys from it, and kills its processes."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from uuid import UUID

from tests.cluster.waits import wait_until
from tests.docs.pages import ROOT
from zkv.testing.ports import ClaimedPorts

SOURCE = ROOT / "examples/shop"
STOCK, PRODUCTS, BUYERS = 10**9, 10, 8
WEB_OFFSET = 90


class Shop:
    """The processes of the shop's Procfile, and the orders that they have acknowledged."""

    def __init__(self, directory: Path, port: int, source: Path) -> None:
        self.address, self.log = f"127.0.0.1:{port}", directory / "honcho.log"
        self.data, self._port = directory / "data", port
        self.acknowledged: list[list[int]] = [[] for _ in range(PRODUCTS)]
        self.failures: list[object] = []
        environment = os.environ | {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "ZKV_ADDRESS": self.address,
            "ZKV_DATA": str(self.data),
            "ZKV_PORT": str(port),
            "WEB_PORT": str(port + WEB_OFFSET),
        }
        with self.log.open("w") as log:
            words = [sys.executable, "-um", "honcho", "start"]
            self.honcho = subprocess.Popen(words, cwd=source, env=environment, stdout=log, stderr=log)

    def request(self, method: str, path: str, body: dict[str, object] | None = None) -> str:
        """Repeat a request after a lost connection or the status 503, and return the body of its reply."""
        replies, content = [], json.dumps(body) if body else None

        def succeeds() -> bool:
            assert self.honcho.poll() is None, self.log.read_text()[-5_000:]
            with closing(HTTPConnection("127.0.0.1", self._port + WEB_OFFSET, timeout=60)) as web:
                try:
                    web.request(method, path, content, {"Content-Type": "application/json"})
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

    def buy(self, number: int, email: str = "ada@example.org") -> None:
        """Place an order. Then check its page, and one that another buyer is about to change."""
        order = {"sku": str(number % PRODUCTS), "quantity": 1, "email": email}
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
        """Kill or start a node. On a busy machine, the command can time out while the node is still starting."""
        words = [sys.executable, "-m", "zkv", "up", action, node, "--data", str(self.data)]
        wait_until(lambda: subprocess.call(words) == 0, f"{action} {node}", within_s=300)

    def _kill_application(self, victim: str) -> bool:
        log = self.log.read_text()
        started = {name: int(pid) for name, pid in re.findall(r"\| (\w+)\.1 started \(pid=(\d+)\)", log)}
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


@contextmanager
def running_shop(directory: Path, source: Path = SOURCE) -> Iterator[Shop]:
    """Yield a shop whose cluster is complete and whose products are in stock."""
    with ClaimedPorts(1, beside=(1, 10, 20, 30, WEB_OFFSET)) as claimed:
        shop = Shop(directory, claimed.ports[0], source)
        try:
            for sku in range(PRODUCTS):
                shop.request("PUT", f"/products/{sku}", {"name": "Tea", "cents": 450, "stock": STOCK})
            wait_until(lambda: "The cluster serves" in shop.log.read_text(), "all nodes have joined")
            shop.failures.clear()
            yield shop
        finally:
            shop.honcho.terminate()
            shop.honcho.wait(60)
