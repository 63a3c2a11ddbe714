"""The shop takes orders under `honcho start` while nodes, web processes and workers are killed."""

import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from uuid import UUID

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.examples.running_shop import BUYERS, PRODUCTS, Shop, running_shop
from zkv.local.health import unhealthy_reason

pytestmark = [pytest.mark.cluster, pytest.mark.release]

ORDERS = 2_000
VICTIMS = ("node1", "web", "worker", "node2", "web", "runner", "node3", "web", "worker")


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    pytest.importorskip("fastapi")
    with running_shop(tmp_path) as shop:
        yield shop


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
