"""The console shows the tasks of an app, and changes dead letters for the users who may write."""

import json
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from typing import Any
from urllib.parse import urlencode

import pytest

from tests.cluster.waits import wait_until
from tests.gateway.dashboard.browser_page import MARKUP, Page
from tests.gateway.http.memory_gateway import basic
from tests.worker.busy_app import fill_app
from zkv.core.access.rules import Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client.users import requests
from zkv.testing import Cluster, run_jobs

pytestmark = pytest.mark.cluster

GRANTS = {
    "reader": [(Right.READ, "*")],
    "shop": [(Right.WRITE, "documents.shop.*")],
    "blog": [(Right.WRITE, "documents.blog.*"), (Right.READ, "*")],
    "part": [(Right.WRITE, "documents.blog.posts")],
    "apps": [(Right.WRITE, "documents")],
    "table": [(Right.WRITE, "queues")],
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, secure=True) as running:
        with running.client(timeout_s=60) as client:
            for user, grants in GRANTS.items():
                for grant in grants:
                    client.ask(requests.grant(user, *grant)).result()
                verifier = make_verifier(user * 2, b"salt" * 4, ITERATIONS_MIN)
                client.ask(requests.add_user(user, verifier, [user])).result()
        running.start("gateway1")
        yield running
        assert "unexpected" not in running.log("gateway1")


def test_only_writers_change_the_letter_that_they_have_seen(cluster: Cluster) -> None:
    def send(user: str, path: str, body: object = None, **headers: str) -> tuple[int, Any]:
        with closing(HTTPConnection("127.0.0.1", cluster.gateway().http_port, timeout=60)) as connection:
            method, data = ("POST", json.dumps(body)) if body else ("GET", None)
            connection.request(method, f"/v1/console/{path}", data, {"Authorization": basic(user), **headers})
            response = connection.getresponse()
            return response.status, json.load(response)

    def change(user: str, path: str, action: str, letter: dict[str, str], **headers: str) -> int:
        return send(user, path, {"action": action, "name": letter["name"], "seen": letter["seen"]}, **headers)[0]

    with cluster.client(timeout_s=60) as client:
        app, mail = client.app("blog"), client.queue("mail")
        fill_app(app, "publish", ["no title", "no text"])
        mail.put(1)
        mail.claim().fail("no route")
        of_table = "dead-letters?queue=mail"
        of_app = f"dead-letters?{urlencode({'source': 'documents.blog.*', 'queue': 'tasks:default'})}"
        wait_until(lambda: send("reader", "dead-counts")[1]["is_complete"], "all queues are found")
        counts = {user: [one["dead"] for one in send(user, "dead-counts")[1]["items"]] for user in GRANTS}
        assert counts == {"reader": [1, 2], "shop": [], "blog": [1, 2], "part": [], "apps": [2], "table": [1]}
        assert [user for user in GRANTS if send(user, of_app)[1].get("may_write")] == ["blog", "apps"]

        first, second = send("reader", of_app)[1]["items"]
        for action in ("retry", "discard"):
            assert {change(user, of_app, action, first) for user in ("reader", "shop", "part", "table")} == {403}
            assert change("blog", of_app, action, first, Origin="http://other.example") == 403
        assert change("blog", of_app, "run", first) == 400
        assert change("blog", of_app, "retry", first) == 200
        assert run_jobs(app, raises=False) == 1
        assert [change("blog", of_app, action, first) for action in ("retry", "discard")] == [412, 412]
        assert [change("apps", of_app, "discard", second) for _ in range(2)] == [200, 412]
        assert [app.job(one["name"]).status().state for one in (first, second)] == ["dead", "cancelled"]

        (plain,) = send("table", of_table)[1]["items"]
        assert [change(user, of_table, "retry", plain) for user in ("blog", "apps", "table")] == [403, 403, 200]
        assert mail.counts() == (1, 0, 0, 0)


@pytest.mark.release
def test_the_page_shows_html_as_text_and_its_buttons_work(cluster: Cluster, browser: Any) -> None:
    with cluster.client(timeout_s=60) as client:
        app = client.app("shop")
        ids = fill_app(app, MARKUP, [f"{MARKUP} {number}" for number in range(3)])
        for user, buttons in [("reader", 0), ("shop", 6)]:
            page = Page(browser, cluster.gateway().http_port, user)
            page.find("#to-overview").click()
            page.find("#dead-counts li", "3 dead in tasks:default (app shop)").find_element("tag name", "a").click()
            page.find("#letters .foot", "3 dead letters")
            assert len(page.all("#letters .actions button")) == buttons
        page.find("#queue-list tr[aria-current]", "app shop")
        page.find("#activity .workers", "web1:42")
        page.find("#activity .running", "purge")
        page.find("#activity .schedules", "Europe/Madrid")
        page.find("#letters td.error", f"ValueError: {MARKUP} 0").click()
        page.find("dialog h2", f"{ids[0]} of task {MARKUP}")
        page.find("dialog .traceback", f"raise ValueError(error)\nValueError: {MARKUP} 0")
        page.find("dialog pre.json", '"error": "<img')
        assert browser.find_elements("tag name", "img") == []
        page.find("dialog button", "Close").click()

        def press(job_id: str, label: str) -> None:
            page.find("#letters tr", job_id).find_element("xpath", f".//button[.='{label}']").click()

        press(ids[0], "Retry")
        page.find("#letters .foot", "2 dead letters")
        for job_id, answer in [(ids[2], "Cancel"), (ids[1], "Discard")]:
            press(job_id, "Discard")
            page.find("dialog button", answer).click()
        page.find("#letters .foot", "1 dead letter")
        assert [app.job(one).status().state for one in ids] == ["queued", "cancelled", "dead"]
        assert browser.get_log("browser") == []

        assert app.queue("tasks:default").discard(ids[2])
        press(ids[2], "Retry")
        page.find("dialog p", "was retried or discarded")
        page.find("dialog button", "Close").click()
        page.find("#letters .foot", "no dead letters")
        browser.set_window_size(375, 700)
        assert browser.execute_script("return document.documentElement.scrollWidth <= innerWidth")
