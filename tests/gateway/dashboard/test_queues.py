"""The console's lists of work queues and dead letters."""

import asyncio
from typing import Any
from unittest.mock import ANY
from urllib.parse import urlencode

import pytest
from msgspec.structs import replace

from tests.core.apps.queue_site import Site
from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.http import memory_gateway
from tests.gateway.http.memory_gateway import MemoryGateway
from zkv.core.access.rules import Right
from zkv.core.apps.queues.rows import QueueRows, Record
from zkv.core.client import admin
from zkv.core.client.steps import result_of
from zkv.gateway.dashboard.queues import Queues
from zkv.gateway.http import limits


def store_jobs(gateway: MemoryGateway, queue: str, state: str, count: int, table: str = "queues") -> list[str]:
    ids = [f"{ord(state[0]):02x}{number:022x}" for number in range(count)]
    for job_id in ids:
        gateway.cluster.store(QueueRows(table, queue).body_key(job_id), b'{"to":"ada"}', table)
        gateway.cluster.store(f"{queue}/{state}/{job_id}".encode(), Record(job_id, 5, "no\0\nroute").encode(), table)
    return ids


def get(gateway: MemoryGateway, path: str, user: str = "", **query: str) -> Any:
    return asyncio.run(gateway.send(f"GET /v1/console/{path}?{urlencode(query)}", user=user))


def pages_of(gateway: MemoryGateway, path: str, **query: str) -> list[list[Any]]:
    pages = [get(gateway, path, **query).json]
    while pages[-1]["cursor"]:
        pages.append(get(gateway, path, **query, cursor=pages[-1]["cursor"]).json)
    return [page["items"] for page in pages]


@pytest.mark.slow
def test_counts_are_those_of_the_client() -> None:
    site = Site()
    site.name = "mail"
    queue, hasty = site.queue(), site.queue(lease_ms=1_000)
    site.put(queue, range(9))
    site.put(queue, range(2), delay_s=1)
    site.put(queue, range(3), delay_s=1_000)
    site.do(site.do(queue.claim(0)).fail("no route"))
    assert None not in [site.do(worker.claim(0)) for worker in (queue, queue, hasty)]
    site.pass_ms(3_000)

    class SimulatedClient:
        async def ask(self, request: Any, timeout_s: None = None) -> Any:
            return site.do(result_of(request))

    (shown,) = asyncio.run(Queues(SimulatedClient(), "jobs").page(None))["items"]
    counts = site.do(queue.counts())
    assert (shown, counts) == ({"queue": "mail", **counts._asdict(), "at_least": []}, (8, 3, 2, 1))


def test_only_queues_are_listed_and_a_long_one_is_skipped_in_one_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONSOLE_COUNTED_JOBS_MAX", 10)
    gateway = MemoryGateway()
    store_jobs(gateway, "long", "ready", 500)
    store_jobs(gateway, "long", "dead", 10)
    store_jobs(gateway, "long-2", "dead", 1)
    for key, value in {b"idle/waiters": b"1", b"app/version": b"1.2", b"plain": b"", b"\xff/clock": b""}.items():
        gateway.cluster.store(key, value, "queues")
    (items,) = pages_of(gateway, "queues")
    assert [(item["queue"], item["ready"], item["dead"], item["at_least"]) for item in items] == [
        ("idle", 0, 0, []),
        ("long-2", 0, 1, []),
        ("long", 10, 10, ["ready"]),
    ]
    assert gateway.cluster.used == [("read", "queues")] * (2 + 3 * 6)


def test_a_queue_is_found_behind_other_rows_of_its_key_group() -> None:
    gateway = MemoryGateway()
    store_jobs(gateway, "orders", "dead", 1)
    for number in range(250):
        gateway.cluster.store(b"orders/%d" % number, b"", "queues")
    assert [(item["queue"], item["dead"]) for page in pages_of(gateway, "queues") for item in page] == [("orders", 1)]


def test_a_request_ends_after_its_time_and_the_next_continues(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONSOLE_SEARCH_S", 0)
    gateway = MemoryGateway()
    for number in range(250):
        gateway.cluster.store(b"customer%03d/name" % number, b"", "queues")
    for name in ("mail", "sms"):
        store_jobs(gateway, name, "ready", 1)
    names = [[item["queue"] for item in page] for page in pages_of(gateway, "queues")]
    assert names == [[], [], ["mail"], ["sms"], []]


def test_dead_letters_come_in_pages() -> None:
    gateway = MemoryGateway()
    ids = store_jobs(gateway, "mail", "dead", 70)
    store_jobs(gateway, "mail", "ready", 1)
    store_jobs(gateway, "other", "dead", 1)
    gateway.cluster.store(b"mail/dead/foreign", b"\xc1", "queues")
    first, second = pages_of(gateway, "dead-letters", queue="mail")
    assert (len(first), [letter["name"] for letter in first + second]) == (50, [*ids, "foreign"])
    letter = {"name": ids[0], "attempts": 5, "error": "no\\x00\nroute", "body": f"mail/body/{ids[0]}"}
    assert first[0] == {**letter, "id": letter["name"], "task": "", "failed_at": None, "traceback": "", "seen": ANY}
    assert second[-1]["attempts"] is None
    assert get(gateway, "item", source="queues", name=first[0]["body"]).json["item"]["value"] == '{"to":"ada"}'


def test_users_see_only_the_queues_of_their_tables(monkeypatch: pytest.MonkeyPatch) -> None:
    (plain,) = memory_gateway.MAP.tables
    nonce = admin.create_table("mine", 1, partitioner="range", delimiter=b"/").command.nonce
    tables = [replace(plain, table=at, name=name, nonce=nonce) for at, name in enumerate(["mine", "theirs"], 2)]
    monkeypatch.setattr(memory_gateway, "MAP", replace(memory_gateway.MAP, tables=(plain, *tables)))
    gateway = MemoryGateway(access_of(rules_of(one=(Right.READ, "mine"), all=(Right.READ, "*"))))
    for table in ("mine", "theirs"):
        store_jobs(gateway, "mail", "dead", 1, table)
    assert [get(gateway, "sources", user).json["queue_tables"] for user in ("one", "all")] == [
        ["mine"],
        ["mine", "theirs"],
    ]
    for path, query in [("queues", {}), ("dead-letters", {"queue": "mail"})]:
        assert len(get(gateway, path, "one", source="mine", **query).json["items"]) == 1
        assert [get(gateway, path, user, source="theirs", **query).status for user in ("one", "")] == [403, 401]
        assert get(gateway, path, "all", source="documents", **query).status == 400
    assert set(gateway.cluster.used) == {("read", "mine")}


@pytest.mark.parametrize("query", [{}, {"queue": "a/b"}, {"queue": "mail", "cursor": "?"}])
def test_bad_requests_for_dead_letters_are_refused(query: dict[str, str]) -> None:
    assert get(MemoryGateway(), "dead-letters", **query).status == 400


@pytest.mark.parametrize(("dead", "shown"), [(10, (10, [])), (11, (10, ["dead"]))])
def test_counting_goes_on_after_short_pages(monkeypatch: pytest.MonkeyPatch, dead: int, shown: object) -> None:
    """A node ends a page early if its rows are large, as dead letters with long errors are."""
    monkeypatch.setattr(limits, "CONSOLE_COUNTED_JOBS_MAX", 10)
    monkeypatch.setattr("zkv.limits.SCAN_PAGE_ROWS_MAX", 3)
    gateway = MemoryGateway()
    store_jobs(gateway, "mail", "dead", dead)
    (item,) = get(gateway, "queues").json["items"]
    assert (item["dead"], item["at_least"]) == shown


def test_a_job_whose_lease_is_beyond_the_limit_does_not_count_as_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONSOLE_COUNTED_JOBS_MAX", 10)
    gateway = MemoryGateway()
    for job_id in store_jobs(gateway, "mail", "held", 9)[1:]:
        gateway.cluster.store(f"mail/held/{job_id}/lease".encode(), b"", "queues")
    (item,) = get(gateway, "queues").json["items"]
    assert (item["ready"], item["claimed"], item["at_least"]) == (1, 4, ["ready", "claimed"])


def test_users_see_only_the_queues_of_their_apps(monkeypatch: pytest.MonkeyPatch) -> None:
    (plain,) = memory_gateway.MAP.tables
    monkeypatch.setattr(memory_gateway, "MAP", replace(memory_gateway.MAP, tables=(replace(plain, name="documents"),)))
    shop, blog, job_id = "documents.shop.*", "documents.blog.*", "0" * 24
    rules = rules_of(one=(Right.READ, shop), all=(Right.READ, "documents"), part=(Right.READ, "documents.shop.users"))
    gateway = MemoryGateway(access_of(rules))
    for app in ("shop", "blog"):
        rows = QueueRows("documents", "mail", app=app)
        gateway.cluster.store(rows.body_key(job_id), app.encode(), "documents")
        gateway.cluster.store(rows.dead_key(job_id), Record(job_id).encode(), "documents")
    assert [get(gateway, "apps", user).json["sources"] for user in ("one", "all", "part")] == [[shop], [blog, shop], []]
    for user in ("one", "all"):
        assert [(one["queue"], one["dead"]) for one in get(gateway, "queues", user, source=shop).json["items"]] == [
            ("mail", 1)
        ]
        (letter,) = get(gateway, "dead-letters", user, source=shop, queue="mail").json["items"]
        assert get(gateway, "item", user, source=shop, name=letter["body"]).json["item"]["value"] == "shop"
    foreign = rows.body_key(job_id).decode()
    for path, query in [("queues", {}), ("dead-letters", {"queue": "mail"}), ("item", {"name": foreign})]:
        assert get(gateway, path, "one", source=blog, **query).status == 403
        assert get(gateway, path, "part", source=shop, **query).status == 403
    assert get(gateway, "item", "one", source=shop, name=foreign).status == 400


def test_a_plain_queue_lists_its_jobs_in_pages_and_by_state() -> None:
    gateway, rows = MemoryGateway(), QueueRows("queues", "mail")
    ready, dead = store_jobs(gateway, "mail", "ready", 25), store_jobs(gateway, "mail", "dead", 1)
    *claimed, expired = store_jobs(gateway, "mail", "held", 12)
    store_jobs(gateway, "other", "ready", 1)
    for job_id in claimed:
        gateway.cluster.store(rows.held_key(job_id) + b"/lease", b"", "queues")
    for due_ms, job_id in (0, "due"), (60_000, "later"):
        gateway.cluster.store(rows.timed_key(due_ms, job_id), Record(job_id, note="1500").encode(), "queues")
    gateway.cluster.store(b"mail/ready/foreign", b"\xc1", "queues")
    by_state = {
        "claimed": claimed,
        "ready": [expired, *ready, "mail/ready/foreign", "due"],
        "delayed": ["later"],
        "dead": dead,
    }

    def listed(**query: str) -> list[Any]:
        return [job for page in pages_of(gateway, "jobs", queue="mail", **query) for job in page]

    assert [(job["state"], job["id"]) for job in listed()] == [(s, one) for s, ids in by_state.items() for one in ids]
    assert {state: [job["id"] for job in listed(state=state)] for state in by_state} == by_state
    assert (listed()[0]["preview"], listed(state="delayed")[0]["due_at"]) == ('{"to":"ada"}', 1.5)
    assert {use for use, _ in gateway.cluster.used} == {"read"}
    wrong = [{"state": "queued"}, {"cursor": "x"}, {"task": "send"}, {"tenant": "acme"}]
    assert [get(gateway, "jobs", queue="mail", **query).status for query in wrong] == [400] * 4
