"""The shop goes through the releases of the guide "Changing an app" under load, with one rollback."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from itertools import count
from pathlib import Path
from threading import Event
from typing import Any
from uuid import UUID

import pytest
from bson import Decimal128

import zkv
from tests.cluster.waits import wait_until
from tests.docs.pages import ROOT
from tests.examples.running_shop import SOURCE, STOCK
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

BUYERS, PRODUCTS, ROUNDS = 3, 2, 8
TEA = {"name": "Tea", "cents": 450, "stock": STOCK}


def sources() -> list[str]:
    """The code of each release. A later one is the result of the guide's diffs."""
    found = [(SOURCE / "shop.py").read_text()]
    for section in (ROOT / "docs/guides/changing-an-app.md").read_text().split("\n## The ")[1:]:
        source = found[-1]
        for hunk in "@@\n".join(re.findall(r"```diff\n(.*?)```", section, re.DOTALL)).split("@@\n"):
            old, new = ("".join(line[1:] for line in hunk.splitlines(True) if line[0] != sign) for sign in "+-")
            assert source.count(old) == 1, old
            source = source.replace(old, new)
        found.append(source)
    return found


def test_diffs_of_the_guide_fit_the_shop() -> None:
    assert len({compile(source, "shop.py", "exec") for source in sources()}) == 2


class Release:
    """One release, with a web process and a worker."""

    def __init__(self, directory: Path, source: str, address: str, port: int) -> None:
        directory.mkdir()
        (directory / "shop.py").write_text(source)
        self.has_origin, self.log = "origin" in source, directory / "log"
        self._place: dict[str, Any] = {"cwd": directory, "env": os.environ | {"ZKV_ADDRESS": address}}
        self._port = port
        self._processes: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        with self.log.open("a") as log:
            start = log.tell()
            for command in (f"uvicorn shop:app --no-access-log --port {self._port}", "zkv worker shop"):
                words = [sys.executable, "-m", *command.split()]
                self._processes.append(subprocess.Popen(words, stdout=log, stderr=log, **self._place))
        wait_until(lambda: b"Uvicorn running" in self.log.read_bytes()[start:], "the web process serves", within_s=120)

    def close(self) -> None:
        for process in self._processes:
            process.terminate()
        while self._processes:
            self._processes.pop().wait(60)

    def migrate(self, *options: str, code: int = 0) -> Any:
        words = [sys.executable, "-m", "zkv", "migrate", "shop", "--json", *options]
        done = subprocess.run(words, stdout=subprocess.PIPE, check=False, **self._place)
        assert done.returncode == code, done.stdout
        return json.loads(done.stdout)

    def request(self, path: str, body: dict[str, object] | None = None) -> str:
        """Send a request once."""
        with closing(HTTPConnection("127.0.0.1", self._port, timeout=60)) as web:
            web.request(
                "PUT" if body else "GET", path, json.dumps(body) if body else None, {"Content-Type": "application/json"}
            )
            reply = web.getresponse()
            assert reply.status == 200, self.log.read_text()[-3_000:]
            return reply.read().decode()

    def sold(self, sku: int) -> int:
        return STOCK - int(re.findall(r"(\d+) in stock", self.request(f"/products/{sku}"))[0])


class Load:
    """Buyers that write through one serving release, and then read through all."""

    def __init__(self, first: Release) -> None:
        self.orders: list[list[UUID]] = [[] for _ in range(PRODUCTS)]
        self.with_subject: list[UUID] = []
        self._serving: tuple[Release, ...] = (first,)
        self._rounds, self._origins = [0] * BUYERS, ["unknown"] * BUYERS
        self._ended = Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(BUYERS) as threads:
            self._buyers = [threads.submit(self._run, buyer) for buyer in range(BUYERS)]
            try:
                yield
            finally:
                self._ended.set()
        for buyer in self._buyers:
            buyer.result()

    def serve_by(self, *releases: Release) -> None:
        """Send all further requests to these releases, and wait for some rounds of each buyer."""
        self._serving = releases
        goals = [rounds + ROUNDS for rounds in self._rounds]

        def is_done() -> bool:
            assert not [buyer.result() for buyer in self._buyers if buyer.done()]
            return all(rounds >= goal for rounds, goal in zip(self._rounds, goals, strict=True))

        wait_until(is_done, "the buyers have ordered", within_s=120)

    def _run(self, buyer: int) -> None:
        for turn in count():
            if self._ended.is_set():
                return
            serving = self._serving
            self._buy(UUID(int=turn * BUYERS + buyer), serving[turn % len(serving)], serving)
            self._edit(buyer, turn, serving[turn % len(serving)], serving)
            self._rounds[buyer] += 1

    def _buy(self, id: UUID, writer: Release, readers: tuple[Release, ...]) -> None:
        sku = id.int % PRODUCTS
        writer.request(f"/orders/{id}", {"sku": str(sku), "quantity": 1, "email": "ada@example.org"})
        self.orders[sku].append(id)
        if writer.has_origin:
            self.with_subject.append(id)
        for reader in readers:
            assert len(self.orders[sku]) <= reader.sold(sku), "the page is stale"
            for order in (self.orders[sku][0], id):
                assert int(json.loads(reader.request(f"/orders/{order}"))["cents"]) == 450

    def _edit(self, buyer: int, turn: int, writer: Release, readers: tuple[Release, ...]) -> None:
        writer.request(f"/products/own{buyer}", TEA | {"name": f"Tea {turn}", "origin": f"farm {turn}"})
        if writer.has_origin:
            self._origins[buyer] = f"farm {turn}"
        for reader in readers:
            page = reader.request(f"/products/own{buyer}")
            assert f"<h1>Tea {turn}</h1>" in page
            assert page.endswith(f"from {self._origins[buyer]}</p>" if reader.has_origin else "in stock</p>")


def deploy_all(load: Load, first: Release, second: Release) -> None:
    load.serve_by(first)
    report = second.migrate("--check", code=1)
    assert not report["problems"]
    assert {one["what"] for one in report["steps"]} >= {"store in the model's form", "replace the index order_id_1"}
    second.migrate()
    second.start()
    load.serve_by(first, second)

    load.serve_by(first)  # the rollback
    second.close()
    load.serve_by(first)

    second.migrate()
    second.start()
    load.serve_by(first, second)
    load.serve_by(second)
    first.close()
    second.migrate("--prune")
    assert not second.migrate("--check")["undeclared"]


@pytest.mark.cluster
@pytest.mark.release
def test_no_request_fails_and_nothing_is_lost_or_stale(tmp_path: Path) -> None:
    pytest.importorskip("fastapi")
    with Cluster(nodes=1) as cluster, ClaimedPorts(2) as claimed, ExitStack() as stack:
        releases = [
            stack.enter_context(closing(Release(tmp_path / str(at), source, cluster.address, claimed.ports[at])))
            for at, source in enumerate(sources())
        ]
        releases[0].start()
        for sku in range(PRODUCTS):
            releases[0].request(f"/products/{sku}", TEA)
        shop, load = stack.enter_context(zkv.connect(cluster.address)).documents("shop"), Load(releases[0])
        with load.running():
            wait_until(lambda: shop.sent_mails.count_documents({}), "the first mail is sent", within_s=120)
            deploy_all(load, *releases)
        ids = sorted(id for orders in load.orders for id in orders)
        wait_until(lambda: shop.sent_mails.count_documents({}) >= len(ids), "all mails are sent", within_s=180)
        assert sorted(mail["order_id"].as_uuid() for mail in shop.sent_mails.find()) == ids
        assert sorted(order["_id"].as_uuid() for order in shop.orders.find()) == ids
        assert all(one["cents"] == Decimal128("450") for one in shop.orders.find())
        assert [releases[1].sold(sku) for sku in range(PRODUCTS)] == list(map(len, load.orders))
        assert shop.orders.index_information().keys() == {"_id_", "placed_at_1"}
        assert shop.sent_mails.index_information()["order_id_1"]["unique"]
    logs = "".join(one.log.read_text() for one in releases)
    assert logs.count("[Tea]") >= len(load.with_subject) > 0, "an old worker has dropped an argument"
    sys.stdout.write(f"{len(ids)} orders\n")
