"""The console in Chromium during outages, with the jobs and names of tenants, and when the user changes the page.

The tests share one cluster and one browser.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from msgspec.structs import replace

import zkv
from tests.cluster.waits import wait_until
from tests.gateway.dashboard.browser_page import Page
from zkv.core.access.rules import Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client.users import requests
from zkv.core.formats import apps, tenants
from zkv.testing import Cluster, run_jobs

pytestmark = [pytest.mark.cluster, pytest.mark.release, pytest.mark.timeout(300)]

TENANT = "Müller & Söhne.de"
FURTHER_TENANTS = 120
ESCAPE = "\ue00c"
# From now on, no request of the page gets an answer.
WITHOUT_ANSWERS = "fetch = () => new Promise(() => {}); EventSource = class extends EventTarget { close() {} };"


def send_reply(ticket: int) -> None:
    raise ValueError(f"no address for ticket {ticket}")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(secure=True) as running:
        with running.client(timeout_s=60) as client:
            client.ask(requests.grant("ada", Right.WRITE, "*")).result()
            client.ask(requests.add_user("ada", make_verifier("adaada", b"salt" * 4, ITERATIONS_MIN), ["ada"])).result()
        running.start("gateway1")
        yield running


@pytest.fixture(scope="module")
def desk(cluster: Cluster) -> Iterator[zkv.App]:
    """An app whose TENANT has three documents and three dead jobs. The tenant acme has one of each."""
    with cluster.client(timeout_s=60) as client:
        app = client.app("desk")
        tickets, task = (
            app.collection("tickets", per_tenant=True),
            app.task(per_tenant=True, max_attempts=1)(send_reply),
        )
        app.transact(lambda txn: [app.tenants.within(txn).create(f"t{n:03}") for n in range(FURTHER_TENANTS)])
        for name, numbers in (TENANT, [1001, 1002, 1003]), ("acme", [7]):
            app.tenants.create(name)
            with app.tenant(name):
                for number in numbers:
                    tickets.insert_one({"_id": number, "customer": f"c{number}"})
                    task.enqueue(number)
        run_jobs(app, raises=False)
        yield app


@pytest.fixture
def page(cluster: Cluster, desk: zkv.App, shared_browser: Any) -> Page:
    shared_browser.get("about:blank")
    return Page(shared_browser, cluster.gateway().http_port, "ada")


@contextmanager
def killed(cluster: Cluster, *names: str) -> Iterator[None]:
    for name in names:
        cluster.kill(name)
    try:
        yield
    finally:
        cluster.start(*names)
        cluster.wait_until_whole()


def total(page: Page, name: str) -> str:
    return page.texts("#totals dd")[page.texts("#totals dt").index(name)]


def wait_until_current(page: Page) -> None:
    wait_until(lambda: not page.all(".reading:not(.current)"), "each part is current", within_s=90)


def find_among_queues(page: Page, text: str) -> None:
    """The overview reads the queues only every few seconds, so this makes each read due at once."""
    hurry = "parts.forEach(part => { if (part.read) part.dueAt = 0; })"
    wait_until(lambda: page.browser.execute_script(hurry) or page.all("#dead-counts li", text), text, within_s=60)


def open_tenant(page: Page) -> None:
    page.find("#to-tenants").click()
    page.find("#tenant-list a", TENANT).click()
    page.find("#tenant h2", TENANT)


def open_tickets(page: Page) -> None:
    open_tenant(page)
    page.find("#tenant a", "tickets").click()
    page.find("#progress", "3 documents")
    page.find("#new")


def test_each_page_opens_before_any_answer(page: Page) -> None:
    command = page.browser.execute_cdp_cmd
    script = command("Page.addScriptToEvaluateOnNewDocument", {"source": WITHOUT_ANSWERS})
    try:
        page.browser.refresh()
    finally:
        command("Page.removeScriptToEvaluateOnNewDocument", script)
    for name in "overview", "data", "queues", "tenants":
        page.find(f"#to-{name}").click()
        page.find(f"#{name} .reading", "Loading…")
        assert page.all(".reading.current, .good, #read-only, #tenant-total:not(:empty)") == []
    page.find("#tenants .reading", "There is no answer after")


def test_one_of_three_dead_jobs_of_a_tenant_is_retried(page: Page, desk: zkv.App) -> None:
    def press(ticket: int, label: str) -> None:
        page.find("#job-list tr", f'"ticket":{ticket}').find_element("xpath", f".//button[.='{label}']").click()

    def states() -> dict[int, str]:
        return {job.arguments["ticket"]: job.state for job in desk.jobs(all_tenants=True)}

    page.find("#dead-counts a", "tasks:default").click()
    page.find("#letter-progress", "4 dead letters")
    assert sorted(page.texts("#letter-list .tenant")) == [TENANT] * 3 + ["acme"]
    page.find("#to-jobs").click()
    page.find("#job-progress", "4 jobs")
    assert sorted(page.texts("#job-list .tenant")) == [TENANT] * 3 + ["acme"]
    page.photograph("jobs")

    open_tenant(page)
    page.find("#tenant a", "send_reply").click()
    page.find("#job-progress", "3 jobs")
    page.find("#job-list .error", "ticket 1002").click()
    page.find("dialog h2", f"of the tenant {TENANT}")
    page.find("dialog .traceback", "in send_reply")
    page.find("dialog pre.json", '"ticket": 1002')
    page.photograph("traceback")
    page.find("dialog button", "Close").click()
    press(1002, "Retry")
    page.find("#job-progress", "2 jobs")
    assert states() == {7: "dead", 1001: "dead", 1002: "queued", 1003: "dead"}
    press(1003, "Discard")
    page.find("dialog button", "Discard").click()
    page.find("#job-progress", "1 job")
    assert states() == {7: "dead", 1001: "dead", 1002: "queued"}


def test_the_jobs_of_a_copy_are_called_held(page: Page, desk: zkv.App) -> None:
    with desk.tenant("t000"):
        job = desk.task(name="export", queue="exports", per_tenant=True)(send_reply).enqueue(1)
    key = tenants.row_key("desk", "t000")
    record = tenants.decode_record(desk.client.get(key, table=apps.TABLE))
    desk.client.put(key, tenants.encode_record(replace(record, holds_jobs=True)), table=apps.TABLE)
    try:
        page.find("#to-queues").click()
        page.find("#queue-list a", "tasks:exports").click()
        page.find("#job-list td", "held")
        row = dict(zip(page.texts("table:has(#queue-list) th"), page.texts("tr[aria-current] td"), strict=True))
        assert (row["ready"], row["held"]) == ("0", "1")
    finally:
        job.cancel()


def test_searches_take_what_users_type_or_say_what_to_write(page: Page) -> None:
    page.find("#to-tenants").click()
    page.find("#tenant-total", "in all")
    page.type("#tenant-search", "muller \n")
    page.find("#tenant-total", "1 found")
    open_tickets(page)
    page.type("#search", "{customer: 'c1003'}\n")
    page.find("#progress", "1 document")
    page.type("#search", "1003\n")
    page.find("#data .reading.missing", "such as {_id: 1003}")
    assert page.texts("#progress") == [""]
    page.photograph("filter")


def test_dialogs_close_with_their_page_and_keep_what_was_typed(page: Page) -> None:
    def press_escape() -> None:
        page.browser.switch_to.active_element.send_keys(ESCAPE)

    open_tickets(page)
    page.find("#new").click()
    page.browser.execute_script("history.go(-2)")
    page.find("#tenant h2", TENANT)
    assert page.all("dialog") == []

    page.browser.forward()
    page.find("#new").click()
    page.type("dialog textarea", "{typed: 1}")
    for leave in press_escape, press_escape, page.browser.back:
        leave()
        page.find("dialog h2", "Discard your changes?")
        press_escape()
        wait_until(lambda: len(page.all("dialog")) == 1 and "#data" in page.browser.current_url, "the editor stays")
        assert page.value("dialog") == "{typed: 1}"
    press_escape()
    page.find("dialog button", "Discard").click()
    wait_until(lambda: not page.all("dialog"), "the editor is closed")


def test_a_long_list_keeps_its_place(page: Page) -> None:
    def wait_for_place() -> None:
        page.find("#tenant-progress", "100 tenants so far")
        assert page.find("#tenants .scroll").get_property("scrollTop") == 1_500

    page.find("#to-tenants").click()
    page.find("#more-tenants", "More").click()
    page.find("#tenant-progress", "100 tenants so far")
    page.browser.execute_script("arguments[0].scrollTop = 1500", page.find("#tenants .scroll"))
    page.type("#tenant-search", "acme\n")
    page.find("#tenant-total", "1 found")
    page.browser.back()
    wait_for_place()
    page.find("#to-queues").click()
    page.find("#queue-list tr")
    page.browser.back()
    wait_for_place()


def test_tenants_have_their_plain_names_and_the_overview_names_a_paused_queue(page: Page, desk: zkv.App) -> None:
    open_tickets(page)
    page.find("#source-name", f"desk.tickets of {TENANT}")
    page.find("#collections h3", TENANT)
    page.find("#items a", "1001").click()
    page.find("#detail h2", "1001")
    assert "%" not in page.find("#data").text
    page.photograph("data")
    desk.pause("default")
    try:
        page.find("#to-overview").click()
        find_among_queues(page, "tasks:default (app desk) is paused")
    finally:
        desk.resume("default")


def test_live_changes_show_only_the_writes_of_the_tenant(page: Page, desk: zkv.App) -> None:
    open_tickets(page)
    page.find("#follow").click()
    page.find("#progress", "Following all changes")
    for name, number in ("acme", 7), (TENANT, 1002):
        with desk.tenant(name):
            desk.collection("tickets", per_tenant=True).update_one({"_id": number}, {"$set": {"seen": True}})
    page.find("#items a", "1002")
    page.find("#progress", ": 1 so far")


def test_a_frozen_gateway_leaves_nothing_green(page: Page, cluster: Cluster) -> None:
    page.find("#nodes .good", "up")
    wait_until_current(page)
    page.photograph("healthy")
    cluster.pause("gateway1")
    try:
        page.find("#headline.bad", " s old")
        page.find("section:has(#nodes) .reading.old", " s old")
        page.find("section:has(#events) .reading.old", " s old")
        assert page.all(".good") == page.all(".is-old .good")
        assert page.browser.title == "(?) zkv"
        page.photograph("frozen")
    finally:
        cluster.resume("gateway1")
    page.find("#headline:not(.bad)", "The cluster serves")
    wait_until_current(page)


def test_without_a_majority_nothing_counts_as_zero_and_each_page_recovers(page: Page, cluster: Cluster) -> None:
    page.find("#warnings li", "new dead letters")
    with killed(cluster, "node2", "node3"):
        page.find("#to-data").click()
        page.browser.refresh()
        page.find("#tables a", "default")
        assert page.all("#collections a") == []
        page.find("#to-overview").click()
        page.find("#warnings li", "node2")
        page.find("#headline.bad", "The cluster does not serve: no shard has a leader")
        page.find("#nodes td.quiet", "was ")
        assert not any(text[0].isdigit() for text in page.texts("#read-p99, #write-p99"))
        wait_until(lambda: total(page, "keys") == "unknown", "the count of keys is unknown")
        assert (total(page, "nodes up"), total(page, "disk")[0]) == ("1 of 3", "≥")
        find_among_queues(page, "could not be read")
        page.find("#gateways-unknown")
        page.find("#tasks-unknown")
        page.find("#warnings li", "at the last successful check, app desk has new dead letters")
        page.photograph("outage")
        page.find("#to-tenants").click()
        page.find("#tenants .reading.missing")
        assert page.texts("#tenant-total, #tenant-progress, #no-apps") == ["", ""]
        page.photograph("outage-tenants")
    page.find("#tenant-total", f"{FURTHER_TENANTS + 2} in all")
    page.find("#to-overview").click()
    wait_until(lambda: total(page, "nodes up") == "3 of 3" and total(page, "keys")[0] not in "u≥", "all is counted")
    wait_until_current(page)


def test_a_stopped_cluster_leaves_no_node_green(page: Page, cluster: Cluster) -> None:
    page.find("#nodes .good", "up")
    with killed(cluster, *cluster.names):
        wait_until(lambda: page.texts("#nodes .state.bad") == ["silent"] * 3, "no node is green")
        page.find("#headline.bad", "The cluster does not serve: no node answers")
        page.photograph("stopped")
        page.find("#events td.bad", "no leading coordinator answers")
        page.find("#hot-note", "without node1, node2, node3")
        assert [total(page, name) for name in ("nodes up", "keys", "disk")] == ["0 of 3", "unknown", "unknown"]
    page.find("#headline:not(.bad)", "The cluster serves")
    wait_until(lambda: len(page.all("#nodes .good")) == 3, "the nodes are up")
