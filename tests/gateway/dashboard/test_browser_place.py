"""The console in Chromium keeps the user's place and focus, and works by keyboard and on a phone."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import redis

import zkv
from tests.cluster.standby_pair import Pair
from tests.cluster.waits import wait_until
from tests.gateway.dashboard.browser_page import Page
from zkv.client import tenant_grants
from zkv.core.access.rules import Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client.users import requests
from zkv.testing import Cluster, run_jobs

pytestmark = [pytest.mark.cluster, pytest.mark.release, pytest.mark.timeout(300)]

TENANT = "Łódź  Søn"
QUEUES = [f"notifications-for-customers-by-{way}" for way in ("email", "phone")]
TAB, ENTER, ESCAPE, END, DOWN = "\ue004", "\ue007", "\ue00c", "\ue010", "\ue015"
# The elements whose text is cut off, or lies beside the screen.
CUT_OFF = """return [...document.querySelectorAll(arguments[0])].filter(one => one.checkVisibility())
    .filter(one => one.getBoundingClientRect().right > innerWidth || one.scrollWidth > one.clientWidth + 1)
    .map(one => one.textContent)"""


def send_reply(ticket: int) -> None:
    raise ValueError(f"no address for ticket {ticket}")


def add_user(client: zkv.Client, name: str, *grants: tuple[Right, str]) -> None:
    for grant in grants:
        client.ask(requests.grant(name, *grant)).result()
    client.ask(requests.add_user(name, make_verifier(name * 2, b"salt" * 4, ITERATIONS_MIN), [name])).result()


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, secure=True) as running, running.client(timeout_s=60) as client:
        add_user(client, "ada", (Right.WRITE, "*"))
        client.mput({f"user:{number:03}": "text" for number in range(150)})
        client.create_table("wide", shards=24)
        app = client.app("desk")
        task = app.task(per_tenant=True, max_attempts=1)(send_reply)
        app.transact(lambda txn: [app.tenants.within(txn).create(f"t{number:03}") for number in range(120)])
        app.tenants.create(TENANT)
        with app.tenant(TENANT):
            app.collection("tickets", per_tenant=True).insert_one({"_id": 1, "title": "Printer"})
            for ticket in range(4):
                task.enqueue(ticket)
        run_jobs(app, raises=False)
        for number in range(120):
            client.queue(QUEUES[0]).put({"number": number})
        client.queue(QUEUES[1]).put("later", delay_s=3_600)
        with redis.Redis("127.0.0.1", running.gateway().redis_port, username="ada", password="adaada") as keys:
            keys.hset("cart", mapping={f"field{number:04}": number for number in range(3_000)})
        yield running
        assert "unexpected" not in running.log("gateway1")


@pytest.fixture
def page(cluster: Cluster, shared_browser: Any) -> Iterator[Page]:
    shared_browser.get("about:blank")
    yield Page(shared_browser, cluster.gateway().http_port, "ada", within_s=30)
    assert shared_browser.get_log("browser") == []


def press(page: Page, *keys: str) -> None:
    """The keys go to whatever has the focus when they arrive."""
    pytest.importorskip("selenium.webdriver").ActionChains(page.browser, duration=0).send_keys(*keys).perform()


def has_focus(page: Page, selector: str, text: str = "") -> bool:
    return bool(page.all(f":is({selector}):focus", text))


def await_focus(page: Page, selector: str, text: str = "") -> None:
    page.find(f":is({selector}):focus", text)


def tab_to(page: Page, selector: str, text: str = "", most: int = 12) -> None:
    page.find(selector, text)
    for _ in range(most):
        if has_focus(page, selector, text):
            return
        press(page, TAB)
    assert has_focus(page, selector, text), f"{selector} is more than {most} Tabs away"


def await_address(page: Page, part: str, *, is_there: bool = True) -> None:
    wait_until(lambda: (part in page.browser.current_url) == is_there, f"{part} is {is_there}", within_s=30)


def await_dialogs(page: Page, count: int) -> None:
    wait_until(lambda: len(page.all("dialog")) == count, f"{count} dialogs are open", within_s=30)


def await_top(page: Page, scroller: str, top: int) -> None:
    wait_until(lambda: page.find(scroller).get_property("scrollTop") == top, f"{scroller} is at {top}", within_s=30)


def scroll(page: Page, scroller: str, top: int) -> None:
    page.browser.execute_script("arguments[0].scrollTop = arguments[1]", page.find(scroller), top)
    await_address(page, f"={top}")


def go(page: Page, link: str) -> None:
    page.browser.execute_script("location.hash = arguments[0]", link)


@pytest.mark.parametrize(
    ("link", "section", "scroller"),
    [
        ("#data?kind=rows&source=default", "section.list", "#items"),
        ("#data?kind=redis&source=0&name=cart&within=field", "#detail", "#detail .scroll"),
        (f"#queues?source=queues&queue={QUEUES[0]}", "#jobs", "#jobs .scroll"),
        ("#tenants", "#tenants", "#tenants .scroll"),
    ],
)
def test_a_reload_keeps_the_place_in_a_list(page: Page, link: str, section: str, scroller: str) -> None:
    go(page, link)
    page.find(f"{section} .foot", " so far")
    page.find(f"{section} .foot button", "More").click()
    await_address(page, "rows.")
    page.find(f"{section} .foot", " so far")
    (length,) = page.texts(f"{section} .foot > span:first-child")
    scroll(page, scroller, 1_700)
    page.browser.refresh()
    page.find(f"{section} .foot", length)
    await_top(page, scroller, 1_700)


def test_a_reload_keeps_the_filters_and_the_place_of_the_overview(page: Page) -> None:
    page.find("#shards td", "wide")
    page.find("#table").send_keys("wide")
    page.type("#key", "order/17\n")
    page.find("#found", "leader")
    page.type("#shard-filter", "wide")
    scroll(page, "[data-position=shards]", 150)
    scroll(page, "html", 700)
    page.browser.refresh()
    page.find("#found", "leader")
    assert [page.find(f"#{name}").get_property("value") for name in ("table", "key")] == ["wide", "order/17"]
    assert page.texts("#shards td:nth-child(2)") == ["wide"] * 24
    await_top(page, "[data-position=shards]", 150)
    await_top(page, "html", 700)


@pytest.mark.parametrize(
    ("link", "opener", "label", "title"),
    [
        ("#data?kind=rows&source=default", "#new", "", "New row"),
        ("#data?kind=rows&source=default&name=user%3A001", "#detail button", "TTL", "Set the TTL"),
        ("#data?kind=redis&source=0&name=cart&within=field0007", "#detail td button", "field0007", "field0007"),
        (f"#queues?source=queues&queue={QUEUES[1]}", "#job-list button", "", "Job "),
    ],
)
def test_the_address_holds_a_dialog_and_back_closes_it(
    page: Page, link: str, opener: str, label: str, title: str
) -> None:
    go(page, link)
    wait_until(lambda: page.all(opener, label) and not page.browser.execute_script("return isLoading()"), "it is read")
    page.find(opener, label).click()
    await_address(page, "dialog=")
    address = page.browser.current_url
    page.browser.refresh()
    page.find("dialog h2", title)
    page.browser.back()
    await_focus(page, opener, label)
    assert (page.all("dialog"), page.browser.current_url.endswith(link)) == ([], True)
    page.browser.forward()
    page.find("dialog h2", title)
    press(page, ESCAPE)
    await_address(page, "dialog=", is_there=False)
    page.browser.back()  # a closed dialog leaves no step in the history
    page.find("#overview")
    page.browser.get("about:blank")
    page.browser.get(address)
    page.find("dialog h2", title)
    page.browser.back()
    await_focus(page, opener, label)


def test_back_refuses_a_question_and_a_reload_does_not_repeat_it(page: Page, cluster: Cluster) -> None:
    go(page, "#data?kind=rows&source=default&name=user%3A002")
    for leave in page.browser.back, page.browser.refresh:
        wait_until(lambda: page.all("#detail h2") and not page.browser.execute_script("return isLoading()"), "read")
        page.find("#detail button", "Delete").click()
        page.find("dialog h2", "Delete this row?")
        leave()
        await_dialogs(page, 0)
        page.find("#detail h2", "user:002")
    with cluster.client() as client:
        assert client.get("user:002") == b"text"


def test_cancel_and_a_link_ask_before_they_drop_typed_text(page: Page) -> None:
    page.find("#to-data").click()
    page.find("#new").click()
    page.type("dialog textarea", "typed")
    for answer, left in ("Keep editing", 1), ("Discard", 0):
        assert page.value("dialog") == "typed"
        page.find("dialog button", "Cancel").click()
        page.find("dialog button", answer).click()
        await_dialogs(page, left)
    page.find("#items a").click()
    page.type("#detail textarea", "typed")
    address = page.browser.current_url
    page.find("#items li:nth-child(2) a").click()
    page.find("dialog button", "Keep editing").click()
    wait_until(lambda: page.browser.current_url == address, "the address is that of the draft")
    assert page.value() == "typed"
    page.browser.back()
    page.find("dialog button", "Discard").click()
    page.find("#no-item")


def test_a_row_is_edited_by_keyboard(page: Page, cluster: Cluster) -> None:
    page.find("#to-data").send_keys(ENTER)
    page.find("#progress", "so far")
    press(page, "/")
    tab_to(page, "#items a", most=2)
    press(page, DOWN, DOWN, ENTER)
    (name,) = page.texts("#items li:nth-child(3) a[aria-current] > .stored:first-child")
    tab_to(page, "#detail textarea", most=5)
    press(page, END, "!", TAB)
    await_focus(page, "#detail button", "Save")
    press(page, ENTER)
    page.find("#detail .facts", "5 B")
    await_focus(page, "#detail textarea")
    with cluster.client() as client:
        assert client.get(name) == b"text!"
    page.browser.back()
    await_focus(page, "#items a", name)


def test_the_focus_stays_on_a_source_after_a_reload_of_the_sources(page: Page) -> None:
    page.find("#to-data").click()
    page.find("#tables a", "default").send_keys(DOWN)
    press(page, ENTER)
    page.find("#source-name", "queues")
    page.find("#to-tenants").click()
    page.browser.back()
    wait_until(lambda: not page.browser.execute_script("return isLoading()"), "the sources are read")
    await_focus(page, "#tables a", "queues")


def test_the_focus_stays_after_pause_retry_and_back(page: Page) -> None:
    page.find("#to-tenants").send_keys(ENTER)
    page.find("#tenant-total", "in all")
    press(page, "/")
    press(page, "lodz son", ENTER)
    page.find("#tenant-total", "1 found")
    tab_to(page, "#tenant-list a", TENANT)
    assert page.find("#tenant-list a").get_property("innerText") == TENANT
    press(page, ENTER)
    tab_to(page, "#tenant a", "tasks:default")
    assert page.find("#tenant h2").get_property("innerText") == TENANT
    press(page, ENTER)
    page.find("#job-progress", "4 jobs")
    page.browser.back()
    await_focus(page, "#tenant a", "tasks:default")
    press(page, ENTER)
    tab_to(page, "#to-all-tenants")
    press(page, ENTER)
    tab_to(page, "#job-actions button", "Pause queue")
    for label in "Resume queue", "Pause queue":
        press(page, ENTER)
        await_focus(page, "#job-actions button", label)
    wait_until(lambda: not page.browser.execute_script("return isLoading()"), "the jobs are read")
    page.find("#to-letters").click()
    tab_to(page, "#letter-list button")
    press(page, DOWN)
    tab_to(page, "#letter-list button", "Retry", most=2)
    third = page.texts("#letter-list td:first-child")[2]
    page.photograph("letters")
    press(page, ENTER)
    page.find("#letter-progress", "3 dead letters")
    await_focus(page, "#letter-list button", third)


def test_a_plain_queue_lists_its_waiting_jobs(page: Page) -> None:
    page.find("#to-queues").click()
    page.find("#queue-list tr", QUEUES[0]).click()
    page.find("#job-progress", "50 jobs so far")
    assert page.texts("#job-list .arguments")[:2] == ['{"number":0}', '{"number":1}']
    assert page.all("#jobs .actions button, #job-actions button, #job-task") == []
    page.photograph("plain-jobs")
    page.find("#job-state").send_keys("delayed")
    page.find("#job-progress", "No job matches.")
    page.find("#queue-list tr", QUEUES[1]).click()
    page.find("#job-list td", "delayed").click()
    page.find("dialog .editor")
    assert page.value("dialog") == '"later"'


def test_each_screen_fits_a_phone(page: Page) -> None:
    def fits(name: str, first: str, text: str = "") -> None:
        """The `first` element is on the screen without scrolling."""
        found = page.find(first, text)
        page.photograph(f"phone-{name}")
        assert page.browser.execute_script("return arguments[0].getBoundingClientRect().bottom < innerHeight", found)
        assert page.browser.execute_script(CUT_OFF, "html, header *, dialog, .rows td, .bar button, #tenant td") == []

    page.as_phone()
    page.find("#nodes td")
    fits("overview", "#headline", "The cluster serves")
    page.find("#to-queues").click()
    page.find("#queue-list a", "tasks:default")
    fits("queues", "#queue-list a", QUEUES[1])
    page.find("#queue-list a", QUEUES[0]).click()
    fits("plain-jobs", "#job-list tr")
    page.find("#jobs .back").click()
    await_focus(page, "#queue-list a", QUEUES[0])
    page.find("#to-tenants").click()
    fits("tenants", "#tenant-list a", TENANT)
    page.find("#tenant-list a", TENANT).click()
    fits("tenant", "#tenant a", "send_reply")
    page.find("#tenant a", "tasks:default").click()
    fits("jobs", "#job-list button", "Retry")
    page.find("#job-list .error", "ticket").click()
    fits("job", "dialog .editor button", "Formatted")
    page.browser.back()
    page.find("#to-all-tenants").click()
    page.find("#job-actions button", "Pause queue")
    page.find("#to-letters").click()
    fits("letters", "#letter-list button", "Retry")
    page.find("#to-data").click()
    fits("data", "#items a")
    scroll(page, "#items", 900)
    page.find("#items li:nth-child(20) a").click()
    fits("item", "#detail button", "Save")
    page.browser.refresh()
    page.find("#to-list").click()
    await_top(page, "#items", 900)


def test_a_user_with_one_tenant_begins_at_its_documents(cluster: Cluster, shared_browser: Any) -> None:
    with cluster.client(timeout_s=60) as client:
        tenant_grants.grant(client, "eve", "desk", TENANT)
        add_user(client, "eve")
    page = Page(shared_browser, cluster.gateway().http_port, "eve", within_s=30)
    page.find("#headline.good", "The cluster serves")
    page.find("#source-name", f"desk.tickets of {TENANT}")
    page.find("#collection-totals", "1 document")
    page.find("#items a", "Printer").click()
    page.browser.refresh()
    page.find("#read-only")
    wait_until(lambda: page.all("#detail textarea[readonly]"), "the document is shown")
    page.photograph("one-tenant")
    assert page.texts("#sources a") == ["desk.tickets"]
    for name, empty in ("queues", "#queue-progress"), ("tenants", "#no-apps"), ("overview", "#dead-counts li"):
        page.find(f"#to-{name}").click()
        page.find(empty, "you may read")
        wait_until(lambda: not page.browser.execute_script("return isLoading()"), "the page is read")
        assert page.all(".reading:is(.missing, .old)") == []
    assert shared_browser.get_log("browser") == []


def test_each_user_of_a_standby_sees_its_lag(
    shared_browser: Any, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with ExitStack() as stack:
        pair = Pair(stack, tmp_path, capsys, secure=True)
        pair.run(pair.second, "status")  # further clients get its keys
        pair.old.put("order/17", "2 x sku1")
        add_user(pair.old, "ada", (Right.WRITE, "*"))
        add_user(pair.old, "bob", (Right.READ, "default"))
        pair.full()
        pair.follower()
        for user in "bob", "ada":
            page = Page(shared_browser, pair.second.gateway().http_port, user)
            assert page.find("#headline:not(.good)", " behind").text.startswith("Standby of cluster ")
        page.find("#nodes td")
        page.photograph("standby")
        page.as_phone()
        page.photograph("phone-standby")
        page.find("#to-data").click()
        page.find("section.list .reading.missing", "standby")
        page.photograph("phone-standby-data")
        shared_browser.get("about:blank")
