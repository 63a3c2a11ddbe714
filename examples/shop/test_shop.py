"""Tests of the shop. The fixture `zkv_client` comes with zkv, and gives each test empty data."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from uuid import uuid4

import pytest
from fastapi.testclient import TestClient
from shop import app, delete_old_orders, shop

import zkv
from zkv.testing import run_jobs

TEA = {"name": "Tea", "cents": 450, "stock": 5}
ORDER = {"sku": "tea", "quantity": 2, "email": "ada@example.org"}


@pytest.fixture
def web(zkv_client: zkv.Client) -> Iterator[TestClient]:
    with TestClient(app) as web:
        web.put("/products/tea", json=TEA).raise_for_status()
        yield web


def test_page_shows_each_change(web: TestClient) -> None:
    assert "4.50 EUR, 5 in stock" in web.get("/products/tea").text
    web.put("/products/tea", json=TEA | {"cents": 500})
    assert "5.00 EUR, 5 in stock" in web.get("/products/tea").text
    web.put(f"/orders/{uuid4()}", json=ORDER)
    assert "5.00 EUR, 3 in stock" in web.get("/products/tea").text


def test_new_product_replaces_its_cached_absence(web: TestClient) -> None:
    assert web.get("/products/mate").status_code == 404
    web.put("/products/mate", json=TEA | {"name": "Mate"})
    assert "Mate" in web.get("/products/mate").text


def test_repeated_order_counts_once(web: TestClient) -> None:
    path = f"/orders/{uuid4()}"
    placed = web.put(path, json=ORDER).json()
    assert placed["cents"] == 900
    assert web.put(path, json=ORDER).json() == web.get(path).json() == placed
    assert "3 in stock" in web.get("/products/tea").text
    assert run_jobs(shop) == 1


def test_refused_order_leaves_nothing(web: TestClient, zkv_client: zkv.Client) -> None:
    assert web.put(f"/orders/{uuid4()}", json=ORDER | {"quantity": 6}).status_code == 409
    assert zkv_client.documents("shop").orders.count_documents({}) == 0
    assert run_jobs(shop) == 0


def test_only_old_orders_are_deleted(web: TestClient, zkv_client: zkv.Client) -> None:
    old, new = f"/orders/{uuid4()}", f"/orders/{uuid4()}"
    web.put(old, json=ORDER)
    zkv_client.documents("shop").orders.update_one({}, {"$set": {"placed_at": datetime(2020, 1, 1, tzinfo=UTC)}})
    web.put(new, json=ORDER)
    asyncio.run(delete_old_orders.enqueue())
    run_jobs(shop)
    assert (web.get(old).status_code, web.get(new).status_code) == (404, 200)


def test_worker_sends_the_mail(web: TestClient, zkv_client: zkv.Client) -> None:
    web.put(f"/orders/{uuid4()}", json=ORDER)
    worker = [sys.executable, "-m", "zkv", "worker", "shop", "--burst"]
    subprocess.run(worker, cwd=Path(__file__).parent, check=True)
    assert [mail["text"] for mail in zkv_client.documents("shop").sent_mails.find()] == ["You ordered 2 x Tea."]
