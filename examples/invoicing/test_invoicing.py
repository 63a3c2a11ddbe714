"""Tests of the service. The fixture `zkv_client` comes with zkv, and begins each test without tenants."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from fastapi.testclient import TestClient
from invoicing import Invoice, api, app
from report import open_cents_by_tenant

import zkv
from zkv.testing import run_jobs

ACME = {"X-Tenant": "acme", "X-Key": "the-secret-key-of-acme"}
GLOBEX = {"X-Tenant": "globex", "X-Key": "the-secret-key-of-globex"}
DRAFT = {"customer": "ada@example.org", "cents": 450}


def sign_up(web: TestClient, user: dict[str, str]) -> int:
    signup = {"tenant": user["X-Tenant"], "email": "owner@example.org", "api_key": user["X-Key"]}
    return int(web.post("/signup", json=signup).status_code)


def issue(web: TestClient, user: dict[str, str], **changes: object) -> str:
    """Issue an invoice, and return its path."""
    path = f"/invoices/{uuid4()}"
    web.put(path, json=DRAFT | changes, headers=user).raise_for_status()
    return path


@pytest.fixture
def web(zkv_client: zkv.Client) -> Iterator[TestClient]:
    with TestClient(api) as web:
        assert sign_up(web, ACME) == sign_up(web, GLOBEX) == 200
        yield web


def test_tenant_sees_only_its_own_invoices(web: TestClient) -> None:
    path = issue(web, ACME)
    assert web.get(path, headers=GLOBEX).status_code == 404
    assert (web.get("/total", headers=ACME).json(), web.get("/total", headers=GLOBEX).json()) == (450, 0)
    assert web.get(issue(web, GLOBEX), headers=GLOBEX).json()["number"] == 1


@pytest.mark.parametrize(("tenant", "status"), [("globex", 401), ("nobody", 401), ("A B", 422), ("x" * 300, 400)])
def test_key_opens_no_other_tenant(web: TestClient, tenant: str, status: int) -> None:
    assert web.get("/total", headers=ACME | {"X-Tenant": tenant}).status_code == status


def test_only_its_owner_can_repeat_a_signup(web: TestClient, zkv_client: zkv.Client) -> None:
    assert (sign_up(web, ACME), sign_up(web, GLOBEX | {"X-Tenant": "acme"})) == (200, 409)
    assert zkv_client.documents("invoicing:acme").users.count_documents({}) == 1


def test_repeated_invoice_is_sent_once(web: TestClient, zkv_client: zkv.Client) -> None:
    path = issue(web, ACME)
    assert web.put(path, json=DRAFT, headers=ACME).json()["number"] == 1
    assert run_jobs(app) == 1
    assert zkv_client.documents("invoicing:acme").sent_mails.distinct("text") == ["Invoice 1 of acme: 4.50 EUR"]


def test_each_of_ten_concurrent_invoices_is_stored(web: TestClient) -> None:
    with ThreadPoolExecutor(10) as callers:
        paths = list(callers.map(lambda _: issue(web, ACME), range(10)))
    assert sorted(web.get(path, headers=ACME).json()["number"] for path in paths) == list(range(1, 11))


def test_total_and_report_show_each_change(web: TestClient) -> None:
    path = issue(web, ACME)
    assert web.get("/total", headers=ACME).json() == 450
    issue(web, ACME, customer="bob@example.org", cents=100)
    assert web.get("/total", headers=ACME).json() == 550
    assert web.put(f"{path}/payment", headers=GLOBEX).status_code == 404
    web.put(f"{path}/payment", headers=ACME).raise_for_status()
    assert web.get("/total", headers=ACME).json() == 100
    assert web.get("/report", headers=ACME).json() == {"bob@example.org": 100}


def test_dashboard_ranks_the_customers_of_its_tenant(web: TestClient) -> None:
    assert web.get("/dashboard", headers=ACME).json() == []
    issue(web, GLOBEX, cents=9_000)
    issue(web, ACME, customer="bob@example.org", cents=300)
    issue(web, ACME)
    web.put(f"{issue(web, ACME)}/payment", headers=ACME).raise_for_status()
    ada = {"customer": "ada@example.org", "invoices": 2, "billed_cents": 900, "open_cents": 450, "share": 0.75}
    assert web.get("/dashboard?top=1", headers=ACME).json() == [ada]
    assert [one["share"] for one in web.get("/dashboard", headers=ACME).json()] == [0.75, 0.25]


def live_events(web: TestClient, user: dict[str, str], after: str = "") -> tuple[list[tuple[str, Any]], str]:
    """Read one response of the live list. Return its events with their data, and the last id."""
    text = web.get("/live", headers=user | {"Last-Event-ID": after}).text
    events = [dict(line.split(": ", 1) for line in one.splitlines()) for one in text.split("\n\n") if one]
    return [(one["event"], json.loads(one["data"])) for one in events if one["event"] != "idle"], events[-1]["id"]


def test_live_list_continues_with_the_changes_of_its_tenant(web: TestClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("invoicing.IDLE_S", 0.1)
    events, token = live_events(web, ACME)
    assert events == [("list", [])]
    issue(web, GLOBEX)
    web.put(f"{issue(web, ACME)}/payment", headers=ACME).raise_for_status()
    monkeypatch.setattr("invoicing.IDLE_S", 1)
    events, token = live_events(web, ACME, token)
    assert [(name, invoice["is_paid"]) for name, invoice in events] == [("insert", False), ("update", True)]
    assert live_events(web, GLOBEX, token) == ([("reset", None)], "")


def test_live_list_resets_at_a_change_that_it_cannot_read(web: TestClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("invoicing.IDLE_S", 0.1)
    _, token = live_events(web, ACME)
    with app.tenant("acme"):
        app.blocking.collection("invoices", Invoice, per_tenant=True).raw.insert_one({"number": 1})
    monkeypatch.setattr("invoicing.IDLE_S", 30)
    assert live_events(web, ACME, token) == ([("reset", None)], "")


def test_report_over_all_tenants(web: TestClient) -> None:
    issue(web, GLOBEX)
    assert asyncio.run(open_cents_by_tenant()) == {"acme": 0, "globex": 450}


def test_command_reads_all_tenants(web: TestClient) -> None:
    issue(web, GLOBEX)
    query = "SELECT tenant, sum(cents) FROM invoices GROUP BY 1"
    words = [sys.executable, "-m", "zkv", "sql", "invoicing", query, "--all-tenants"]
    assert subprocess.check_output(words, cwd=Path(__file__).parent).split() == b"tenant sum(cents) globex 450".split()


def test_dropped_tenant_is_gone_with_its_jobs(web: TestClient) -> None:
    issue(web, ACME)
    asyncio.run(app.tenants.drop("acme"))
    assert web.get("/total", headers=ACME).status_code == 401
    assert sign_up(web, ACME) == 200
    assert (web.get("/total", headers=ACME).json(), run_jobs(app)) == (0, 0)
