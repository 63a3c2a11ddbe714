"""The console shows the tenants of the apps that a user may read."""

import re
from collections.abc import Iterator
from functools import partial
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.gateway.dashboard.app_routes import sender
from tests.gateway.dashboard.browser_page import MARKUP, Page
from tests.gateway.http.memory_gateway import basic
from zkv.client.runners import run
from zkv.core.access.rules import Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client.request import READ, SCAN
from zkv.core.client.users import requests
from zkv.core.formats import tenants
from zkv.documents.store.layout import keys
from zkv.documents.store.operations.tenant_overview import read_overview, read_ranking
from zkv.gateway.dashboard.tenants import _comparable
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

ODD = f"{MARKUP} &?#/.%41\\x41\x1b\u202e"
SHOWN = f"{MARKUP} &?#/.%41\\x5cx41\\x1b\\xe2\\x80\\xae"
NEIGHBOUR = next(
    name
    for name in map("n{}".format, range(1_000))
    if tenants.partition_of("shop", name) == tenants.partition_of("shop", ODD)
)
GRANTS = {
    "operator": (Right.READ, "*"),
    "shop": (Right.WRITE, "documents.shop.*"),
    "reader": (Right.READ, "documents.shop.*"),
    "blog": (Right.WRITE, "documents.blog.*"),
    "invoices": (Right.READ, "documents.shop.invoices"),
}


def remind() -> None:
    raise AssertionError("no worker runs")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, secure=True) as running:
        with running.client(timeout_s=60) as client:
            for user, grant in GRANTS.items():
                client.ask(requests.grant(user, *grant)).result()
                verifier = make_verifier(user * 2, b"salt" * 4, ITERATIONS_MIN)
                client.ask(requests.add_user(user, verifier, [user])).result()
        running.start("gateway1")
        yield running
        assert "unexpected" not in running.log("gateway1")


@pytest.fixture(scope="module")
def shop(cluster: Cluster) -> Iterator[zkv.App]:
    """The tenant NEIGHBOUR shares the queue of ODD."""
    with cluster.client(timeout_s=60) as client:
        client.app("blog").tenants.create("secret")
        app = client.app("shop")
        invoices, task = app.collection("invoices", per_tenant=True), app.task(per_tenant=True)(remind)
        for name, documents, jobs in (ODD, 30, 2), (NEIGHBOUR, 2, 3), ("busy", 1, 0):
            app.tenants.create(name)
            with app.tenant(name):
                invoices.insert_many([{"_id": number, "of": name} for number in range(documents)])
                for _ in range(jobs):
                    task.enqueue()
        yield app


def test_users_see_only_the_tenants_of_their_apps(cluster: Cluster, shop: zkv.App) -> None:
    send = partial(sender(cluster, "shop"), queue=None)
    apps = {user: send("tenant-apps", user=user, source=None)["sources"] for user in GRANTS}
    own, other = "documents.shop.*", "documents.blog.*"
    assert apps == {"operator": [other, own], "shop": [own], "reader": [own], "blog": [other], "invoices": []}
    assert send("apps", source=None)["sources"] == [own]  # once, and not for each partition
    listed = [(one["name"], one["documents"], one["jobs"]) for one in send("tenants", user="reader")["items"]]
    assert listed == [(SHOWN, 30, 2), (NEIGHBOUR, 2, 3), ("busy", 1, 0)]
    assert [one["name"] for one in send("tenants", search="<IMG")["items"]] == [SHOWN]
    for user in "blog", "invoices":
        assert [send("tenants", user=user)["status"], send("tenant", user=user, name="busy")["status"]] == [403, 403]
    for user, may_write in {"shop": [True], "reader": [False], "blog": []}.items():
        sources = send("collections", user=user, source=None, database="shop:busy")["sources"]
        assert [one["may_write"] for one in sources if one["source"] == "shop:busy.invoices"] == may_write
    wrong = [send("tenants", sort="any"), send("tenants", cursor="-1"), send("tenants", source="documents")]
    wrong += [send("tenant", name="\\xff"), send("tenant", name="nobody")]
    assert [one["status"] for one in wrong] == [400, 400, 400, 400, 404]


def test_reader_changes_no_job_or_document(cluster: Cluster, shop: zkv.App) -> None:
    send = sender(cluster, "shop")
    assert len(send("jobs", user="reader", tenant=SHOWN)["items"]) == 2
    assert send("jobs", {"action": "cancel"}, user="reader", tenant=SHOWN)["status"] == 403
    (source,) = [one["source"] for one in send("tenant", name=SHOWN, queue=None)["collections"]]
    edit = {"action": "set", "name": "", "seen": "", "value": "{}"}
    assert send("item", edit, user="reader", kind="documents", source=source, queue=None)["status"] == 403


def test_list_reads_no_document(shop: zkv.App) -> None:
    sent: list[Any] = []

    def ask(request: Any, **options: Any) -> Any:
        sent.append(request)
        return shop.client.ask(request, **options)

    assert len(run(ask, read_overview(run(ask, read_ranking("shop", "size")), 0, 50)).tenants) == 3
    read = [key for one in sent if getattr(one, "kind", None) == READ for key in one.items]
    scanned = [one.items[0].start or one.items[0].prefix for one in sent if getattr(one, "kind", None) == SCAN]
    assert [keys.kind_of(key) for key in read + scanned if tenants.id_in(key)] == [keys.COUNT] * 3


def test_metrics_name_no_tenant_and_one_app(cluster: Cluster, shop: zkv.App) -> None:
    url = f"http://127.0.0.1:{cluster.gateway().http_port}/metrics"

    def metrics() -> str:
        with build_opener(ProxyHandler({})).open(Request(url, headers={"Authorization": basic("operator")})) as answer:
            return str(answer.read().decode())

    wait_until(lambda: 'app="shop"' in metrics(), "the metrics have the app's queue")
    text = metrics()
    assert set(re.findall(r'app="([^"]+)"', text)) == {"shop"}
    assert [word for word in ("<img", NEIGHBOUR, "secret", "tenant=", ".shop.t.") if word in text] == []


@pytest.mark.release
def test_busiest_tenant_comes_first_and_has_the_hot_key(cluster: Cluster, shop: zkv.App) -> None:
    send, invoices = partial(sender(cluster, "shop"), queue=None), shop.client.documents("shop:busy").invoices

    def is_first() -> bool:
        for _ in range(200):
            invoices.update_one({"_id": 0}, {"$inc": {"n": 1}})
        first = send("tenants", sort="load")["items"][0]
        hot = {user: [one["source"] for one in send("hot-keys", user=user, source=None)["keys"]] for user in GRANTS}
        assert hot["blog"] == hot["invoices"] == []
        return first["name"] == "busy" and first["estimated_rows_per_s"] > 0 and "shop:busy.invoices" in hot["reader"]

    wait_until(is_first, "the tenant is the busiest", within_s=60)


@pytest.mark.release
@pytest.mark.timeout(300)
def test_page_with_10_000_tenants(cluster: Cluster, shop: zkv.App, browser: Any) -> None:
    def sign_up(first: int, txn: zkv.Transaction) -> None:
        for number in range(first, min(first + 200, 9_997)):
            shop.tenants.within(txn).create(f"t{number:04}")

    for first in range(0, 9_997, 200):
        shop.transact(partial(sign_up, first))
    send = sender(cluster, "shop")
    wait_until(lambda: send("tenants", queue=None)["total"] == 10_000, "the gateway has read them", within_s=60)

    def open_odd(user: str) -> Page:
        page = Page(browser, cluster.gateway().http_port, user)
        page.find("#to-tenants").click()
        page.find("#tenant-total", "10,000 in all")
        assert page.find("#tenant-app").get_property("textContent") == "shop"
        page.find("#tenant-list tr:first-child a", SHOWN).click()
        page.find("#tenant h2", SHOWN)
        return page

    def return_to_tenant(page: Page) -> None:
        """The page first shows what it had, and then replaces that."""
        earlier = browser.find_element("css selector", "#tenant h2")
        page.find("#to-tenants").click()
        wait_until(lambda: page.all("#tenant h2")[:1] not in ([], [earlier]), "the tenant is read again")

    page = open_odd("reader")
    page.find("#more-tenants", "More").click()
    page.find("#tenant-progress", "100 tenants so far")
    page.type("#tenant-search", "T999\n")
    page.find("#tenant-total", "7 found")
    browser.set_window_size(375, 700)
    assert browser.execute_script("return document.documentElement.scrollWidth <= innerWidth")
    browser.set_window_size(1400, 900)
    page.find("#tenant a", "invoices").click()
    page.find("#collection-totals", "30 documents")
    page.find("#items a", "onerror").click()
    page.find("#detail", "onerror")
    page.find("#read-only")
    assert page.all("#new") == page.all("#detail button", "Delete") == page.all("#detail button", "Save") == []
    return_to_tenant(page)
    page.find("#tenant a", "tasks:default").click()
    page.find("#job-progress", "2 jobs")
    assert page.all("#job-actions button, #job-list .actions button") == []
    assert (browser.find_elements("tag name", "img"), browser.get_log("browser")) == ([], [])

    page = open_odd("shop")
    page.find("#tenant a", "invoices").click()
    page.find("#items a", "onerror").click()
    page.delete("#detail button", "Delete")
    page.find("#collection-totals", "29 documents")
    return_to_tenant(page)
    page.find("#tenant a", "remind").click()
    page.find("#job-actions button", "Cancel all").click()
    page.find("dialog p", f"of the tenant {SHOWN}")
    page.find("dialog button", "Cancel all").click()
    page.find("dialog p", "Finished: 2 jobs cancelled.")
    assert [job.tenant for job in shop.jobs(all_tenants=True)] == [NEIGHBOUR] * 3
    assert (browser.find_elements("tag name", "img"), browser.get_log("browser")) == ([], [])


def test_a_source_that_can_mean_two_tenants_is_refused(cluster: Cluster, shop: zkv.App) -> None:
    send, dotted = partial(sender(cluster, "shop"), queue=None), shop.client.documents("shop:busy")["com.notes"]
    dotted.insert_one({})
    try:
        (source,) = {one["source"] for one in send("tenant", name="busy")["collections"]} - {"shop:busy.invoices"}
        listed = send("collections", source=None, database=source.partition(".")[0])["sources"]
        assert source in [one["source"] for one in listed]
        assert send("collection", source=source)["count"] == 1
        assert source in send("collection", source="shop:busy.com.notes")["advice"]
    finally:
        dotted.drop()


@pytest.mark.parametrize("typed", ["lodz", "DZ SON", "Łódź Søn", "ｌｏｄｚ"])  # noqa: RUF001  wide letters
def test_a_name_is_found_as_people_type_it(typed: str) -> None:
    assert _comparable(typed) in _comparable("Łódź  Søn")
