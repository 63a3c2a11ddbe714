"""The console's work queues, recent events and ages of backups in Chromium, on a cluster with two gateways."""

import time
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster.waits import wait_until
from tests.gateway.dashboard.browser_page import MARKUP, Page
from zkv.backup.last_success import record_success
from zkv.core.access.rules import Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client.users import requests
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release, pytest.mark.timeout(300)]

GRANTS = {"operator": (Right.READ, "*"), "shop": (Right.READ, "shop-*")}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(secure=True) as running:
        with running.client(timeout_s=60) as client:
            for user, grant in GRANTS.items():
                client.ask(requests.grant(user, *grant)).result()
                verifier = make_verifier(user * 2, b"salt" * 4, ITERATIONS_MIN)
                client.ask(requests.add_user(user, verifier, [user])).result()
        running.start("gateway1", "gateway2")
        yield running
        assert "unexpected" not in running.log("gateway1")


def cells(page: Page, rows: str) -> list[list[str]]:
    script = (
        "return [...document.querySelectorAll(arguments[0])].map(row => [...row.cells].map(one => one.textContent))"
    )
    return page.browser.execute_script(script, rows)


def test_queues_and_their_dead_letters(cluster: Cluster, browser: Any) -> None:
    with cluster.client(timeout_s=60) as client:
        mail = client.queue(MARKUP, table="shop-jobs", lease_s=600)
        for _ in range(55):
            mail.put({"to": MARKUP})
            mail.claim(timeout_s=60).fail(MARKUP)
        for delay_s in (0, 0, 0, 600):
            mail.put({}, delay_s=delay_s)
        assert mail.claim(timeout_s=60) is not None
        failed_at = {letter.id: letter.failed_at for letter in mail.dead_letters()}
        client.queue("payroll").put({})
    own = [MARKUP, "shop-jobs", "2", "", "1", "1", "55"]
    for user, queues in [("operator", [["payroll", "queues", "1", "", "0", "0", "0"], own]), ("shop", [own])]:
        page = Page(browser, cluster.gateway().http_port, user)
        page.find("#to-queues").click()
        page.find("#queue-progress", f"{len(queues)} queue")
        wait_until(lambda page=page: not page.all("#more-queues"), "all tables are read")
        assert cells(page, "#queue-list tr") == queues
    page.find("#queue-list a", MARKUP).click()
    page.find("#to-letters").click()
    page.find("#letters .foot", "55 dead letters")
    letters = cells(page, "#letters tbody tr")
    assert {tuple(row[2:]) for row in letters} == {("1", MARKUP, "")}
    assert [failed_at[row[0]] for row in letters] == sorted(failed_at.values(), reverse=True)
    page.find("#letters td button").click()
    page.find("dialog pre.error", MARKUP)
    page.find("dialog pre.json", '{\n  "to": "<img')
    page.find("dialog button", "Close").click()
    browser.set_window_size(375, 700)
    assert browser.execute_script("return document.documentElement.scrollWidth <= innerWidth")
    assert (browser.find_elements("tag name", "img"), browser.get_log("browser")) == ([], [])


def test_ages_of_backups(cluster: Cluster, browser: Any) -> None:
    page = Page(browser, cluster.gateway().http_port, "operator")
    page.find("#last-backup", "none")
    page.find("#last-point", "none")
    with cluster.client(timeout_s=60) as client:
        for kind, age_h in [("full", 30), ("partial", 5), ("continuous", 3)]:
            assert record_success(client, kind, time.time() - age_h * 3_600) == ""
    page.find("#last-point", "3 h ago")
    assert page.all("#last-backup", "30 h ago")
    assert page.all("#last-backup small", "some tables: 5 h ago")


def test_events_of_tables_nodes_and_gateways(cluster: Cluster, browser: Any) -> None:
    page = Page(browser, cluster.gateway().http_port, "operator")
    page.find("#events-since", "known to this gateway since")
    with cluster.client(timeout_s=60) as client:
        for table in ("shop-orders", "private"):
            client.create_table(table)
            page.find("#events tr", f"{table}the table was created")
        client.drop_table("private")
    page.find("#events tr", "privatethe table was dropped")
    leader = cluster.leader_of("key", "shop-orders")
    cluster.kill(leader)
    cluster.kill("gateway2")
    page.find("#events td.bad", f"{leader} is down")
    page.find("#events tr", "electionshop-orders")
    page.find("#events td.bad", "gateway2 is down")
    cluster.start(leader)
    page.find("#events td", f"{leader} is up again")
    page = Page(browser, cluster.gateway().http_port, "shop")
    page.find("#to-overview").click()
    page.find("#events tr", "shop-orders")
    assert {row[2] for row in cells(page, "#events tbody tr")} <= {"shop-orders", "shop-jobs"}
    assert browser.get_log("browser") == []
