"""The console lists and changes the jobs of an app, and pauses its queue. The gateway has no code of the tasks."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.gateway.dashboard.app_routes import sender
from tests.gateway.dashboard.browser_page import MARKUP, Page
from tests.worker.busy_app import fill_app
from zkv.core.access.rules import Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client.users import requests
from zkv.gateway.http import limits
from zkv.testing import Cluster, run_jobs

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

APPS = "shop", "blog", "mail", "billing"
GRANTS = {"reader": (Right.READ, "*"), **{app: (Right.WRITE, f"documents.{app}.*") for app in APPS}}
# The page gets the answer to each change only when the test calls `release()`.
HOLD_ANSWERS = """
window.realFetch = fetch;
window.fetch = async (url, post) => {
  const answer = await realFetch(url, post);
  if (post.body) await new Promise(done => { window.release = () => { window.release = null; done(); return 1; }; });
  return answer;
};
"""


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


@pytest.fixture
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=60) as connected:
        yield connected


def remind(to: str | int) -> None:
    if to == "nobody":
        raise ValueError(f"no address {MARKUP}")


def fill_each_state(app: zkv.App) -> tuple[Any, dict[str, str]]:
    """Return the task `remind`, and the ids of the waiting jobs by their state."""
    task = app.task(backoff_s=3_000)(remind)
    retrying = task.enqueue("nobody").id
    fill_app(app, "publish", ["no title"])
    delayed = task.using(at=datetime.now(UTC) + timedelta(days=1)).enqueue(2**53 + 1).id
    return task, {"retrying": retrying, "delayed": delayed, "queued": task.enqueue(MARKUP).id}


def test_readers_list_jobs_and_only_writers_change_them(cluster: Cluster, client: zkv.Client) -> None:
    send, (_, ids) = sender(cluster, "blog"), fill_each_state(client.app("blog"))
    page = send("jobs", user="reader")
    jobs = {job["state"]: job for job in page["items"]}
    assert (jobs.keys(), page["may_write"]) == ({*ids, "running", "dead"}, False)
    assert (jobs["retrying"]["attempts"], jobs["retrying"]["error"]) == (1, f"ValueError: no address {MARKUP}")
    assert jobs["delayed"]["preview"] == '{"to":9007199254740993}'
    assert jobs["delayed"]["due_at"] == pytest.approx(time.time() + 86_400, abs=600)
    assert {job["state"]: job["name"] for job in send("jobs", task="remind")["items"]} == ids
    assert send("jobs", user="shop")["status"] == 403

    cancel = {"action": "cancel"}
    for route, body in [("job", cancel | {"name": ids["queued"]}), ("jobs", cancel), ("pause", {"is_paused": True})]:
        assert [send(route, body, user)["status"] for user in ("reader", "shop")] == [403, 403]
        assert send(route, body, queue="plain")["status"] == 400
    assert [send("jobs", cancel, state=state)["status"] for state in ("running", "late", "")] == [400] * 3
    assert [send("jobs", cancel | more)["status"] for more in ({"cursor": "x"}, {"name": "a"})] == [400] * 2
    assert send("jobs", cancel, task="")["count"] == 0
    assert send("job", cancel | {"name": jobs["running"]["name"]})["status"] == 412
    assert send("job", {"action": "run_now", "name": ids["queued"]})["status"] == 412
    assert send("jobs", user="reader") == page

    assert send("jobs", {"action": "run_now"}, state="retrying")["count"] == 1
    assert send("jobs", {"action": "requeue"})["count"] == 1
    assert send("jobs", cancel, task="remind")["count"] == 3
    assert {job["task"]: job["state"] for job in send("jobs")["items"]} == {"purge": "running", "publish": "queued"}


def test_the_jobs_of_tenants_are_listed_and_changed(cluster: Cluster, client: zkv.Client) -> None:
    def items(route: str) -> list[Any]:
        found = (page := send(route))["items"]
        while page["cursor"]:
            found += (page := send(route, cursor=page["cursor"]))["items"]
        return sorted(found, key=lambda item: item["name"].partition("@")[2])

    send, app = sender(cluster, "billing"), client.app("billing")
    task = app.task(per_tenant=True, max_attempts=1)(remind)
    for name in "ab":
        app.tenants.create(name)
        with app.tenant(name):
            task.enqueue("nobody"), task.using(delay_s=3_600).enqueue(name)
    run_jobs(app, raises=False)
    assert [(one["delayed"], one["dead"]) for one in send("queues", queue=None)["items"]] == [(2, 2)]
    delayed = [job for job in items("jobs") if job["state"] == "delayed"]
    assert [(job["name"][32:], job["preview"]) for job in delayed] == [("@a", '{"to":"a"}'), ("@b", '{"to":"b"}')]
    assert send("job", {"action": "cancel", "name": delayed[0]["name"]})["status"] == 200
    letter, _ = items("dead-letters")
    assert "nobody" in send("item", name=letter["body"], queue=None)["item"]["value"]
    assert send("dead-letters", {"action": "retry", "name": letter["name"], "seen": letter["seen"]})["status"] == 200
    assert sorted((job.tenant, job.state) for job in app.jobs(all_tenants=True)) == [
        ("a", "queued"),
        ("b", "dead"),
        ("b", "delayed"),
    ]
    changed = {"cursor": None}
    while (changed := send("jobs", {"action": "cancel", "cursor": changed["cursor"]}))["cursor"]:
        assert changed["status"] == 200
    assert [job.state for job in app.jobs(all_tenants=True)] == ["dead"]


def test_a_job_with_a_large_argument_is_listed_and_changed(cluster: Cluster, client: zkv.Client) -> None:
    send, app = sender(cluster, "mail"), client.app("mail")
    job = app.task(remind).using(delay_s=3_600).enqueue("x" * 3_000_000)
    assert [(one["name"], one["preview"]) for one in send("jobs")["items"]] == [(job.id, None)]
    for action, state in [("run_now", "queued"), ("cancel", "cancelled")]:
        assert send("job", {"action": action, "name": job.id}) == {"status": 200, "name": job.id}
        assert job.status().state == state
    assert (send("jobs")["items"], run_jobs(app)) == ([], 0)


def test_the_arguments_of_a_page_stay_within_the_memory_of_a_request(cluster: Cluster, client: zkv.Client) -> None:
    task = client.app("mail").task(queue="attachments")(remind)
    ids = [task.enqueue("x" * 1_000_000).id for _ in range(18)]
    page = sender(cluster, "mail")("jobs", queue="tasks:attachments")
    assert len(page["items"]) * 1_000_000 <= limits.REPLY_BYTES_MAX
    assert page["items"][0]["name"] == ids[0]


@pytest.mark.release
def test_the_page_lists_cancels_and_pauses(cluster: Cluster, client: zkv.Client, browser: Any) -> None:
    app = client.app("shop")
    task, ids = fill_each_state(app)

    def open_jobs(user: str) -> Page:
        page = Page(browser, cluster.gateway().http_port, user)
        page.find("#to-queues").click()
        page.find("#queue-list tr", "app shop").click()
        page.find("#job-progress", "5 jobs")
        return page

    def press(state: str, label: str) -> None:
        page.find("#job-list tr", ids[state]).find_element("xpath", f".//button[.='{label}']").click()

    def release_answer() -> None:
        wait_until(lambda: browser.execute_script("return window.release?.()"), "a batch is answered")

    page = open_jobs("shop")
    page.find("#job-actions button", "Pause queue").click()
    page.find("#queue-list .badge", "paused")
    assert run_jobs(app) == 0

    page = open_jobs("reader")
    page.find("#paused")
    assert page.all("#job-actions button, #jobs .actions button") == []
    page.find("#job-list .error", MARKUP)
    page.find("#job-list .arguments", "<img src=x").click()
    page.find("dialog pre.json", '"to": "<img')
    assert browser.find_elements("tag name", "img") == []

    page = open_jobs("shop")
    for state, answer in [("retrying", "Back"), ("queued", "Cancel job")]:
        press(state, "Cancel")
        assert browser.find_elements("tag name", "img") == []
        page.find("dialog button", answer).click()
    page.find("#job-progress", "4 jobs")
    press("delayed", "Run now")
    page.find("#notice", "made due")
    assert [app.job(one).status().state for one in ids.values()] == ["delayed", "queued", "cancelled"]
    page.find("#job-actions button", "Resume queue").click()
    page.find("#job-actions button", "Pause queue")
    assert run_jobs(app) == 1

    renamed, kept = client.app("shop").task(name=MARKUP)(remind), task.enqueue("ada")
    for number in range(330):
        renamed.enqueue(number)
    page.find("#job-state").send_keys("q")
    page.find("#job-list a", MARKUP).click()
    wait_until(lambda: not page.all("#job-list tr", kept.id), "the list has only one task")
    page.find("#job-progress", "50 jobs so far")
    browser.execute_script(HOLD_ANSWERS)
    page.find("#job-actions button", "Cancel all").click()
    page.find("dialog p", f"all queued jobs of {MARKUP} in tasks:default")
    page.find("dialog button", "Cancel all").click()
    release_answer()
    page.find("dialog p", "100 jobs cancelled so far")
    page.find("dialog button", "Stop").click()
    release_answer()
    page.find("dialog p", "Stopped: 200 jobs cancelled.")
    page.find("dialog button", "Close").click()
    browser.execute_script("window.fetch = realFetch")
    for place in ("#job-actions", "dialog"):
        page.find(f"{place} button", "Cancel all").click()
    page.find("dialog p", "Finished: 130 jobs cancelled.")
    page.find("dialog button", "Close").click()
    page.find("#job-progress", "No job matches.")
    assert (kept.status().state, browser.get_log("browser")) == ("queued", [])

    page.type("#job-task", "remind")
    assert page.all("#job-actions button") == []
    page.find("#job-filter button").click()
    page.find("#job-list tr", kept.id)
    assert run_jobs(app) == 1
    page.find("#job-list .actions button", "Cancel").click()
    page.find("dialog button", "Cancel job").click()
    page.find("dialog p", "not waiting any more")
    page.find("dialog button", "Close").click()
    page.find("#to-letters").click()
    page.find("#letters .foot", "1 dead letter")
    page.find("#letters a", "All jobs").click()
    page.find("#job-progress", "3 jobs")
    browser.set_window_size(375, 700)
    assert browser.execute_script("return document.documentElement.scrollWidth <= innerWidth")
