"""The routes of the console on a cluster in memory: rows, hot keys, the history, and other sites."""

import asyncio
from typing import Any

import pytest

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.http.memory_gateway import MemoryGateway
from zkv.core.access.rules import Right
from zkv.gateway.dashboard.history import History
from zkv.gateway.http import limits
from zkv.gateway.redis.model.rows import metadata_key


def get(gateway: MemoryGateway, path: str, **options: str) -> Any:
    return asyncio.run(gateway.send(f"GET /v1/console/{path}", **options)).json


def post(gateway: MemoryGateway, edit: dict[str, str], query: str = "", **headers: str) -> int:
    return asyncio.run(gateway.send(f"POST /v1/console/item{query}", edit, **headers)).status


def test_an_edit_needs_the_version_that_was_seen() -> None:
    gateway = MemoryGateway()
    gateway.cluster.store(b"k\0", b"\xffa")
    item = get(gateway, "item?name=k%5Cx00")["item"]
    edit = {"action": "set", "name": item["name"], "seen": item["seen"], "value": item["value"] + "b"}
    assert [post(gateway, edit | {"seen": ""}), post(gateway, edit), post(gateway, edit)] == [412, 200, 412]
    assert gateway.cluster.rows["default", b"k\0"][1] == b"\xffab"
    delete = {"action": "delete", "name": item["name"]}
    assert [post(gateway, delete | {"seen": seen}) for seen in (item["seen"], "any")] == [412, 200]
    assert get(gateway, "item?name=k%5Cx00") == {"item": None}


def test_a_search_of_redis_keys_ends_after_its_time_and_continues(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONSOLE_SEARCH_S", 0)
    gateway = MemoryGateway()
    for number in range(2_500):
        gateway.cluster.store(metadata_key(b"{one slot}%04d" % number), b"s" + bytes(8) + b"value", "redis-0")
    path = "items?kind=redis&source=0&search=*slot%7D249?"
    pages = [get(gateway, path)]
    while pages[-1]["cursor"]:
        pages.append(get(gateway, f"{path}&cursor={pages[-1]['cursor'].replace('+', '%2B')}"))
    assert [len(page["items"]) for page in pages] == [0, 0, 10]
    assert pages[2]["items"][0] == {"name": "{one slot}2490", "type": "string", "preview": "value", "bytes": 5}


@pytest.mark.parametrize("table", ["redis-0", "redis-16", "documents", "gateway-settings", "http-requests"])
def test_rows_of_the_gateways_are_not_edited(table: str) -> None:
    gateway = MemoryGateway()
    assert post(gateway, {"action": "set", "name": "k", "seen": ""}, f"?source={table}") == 400
    assert gateway.cluster.used == []


@pytest.mark.parametrize(
    "headers", [{"Origin": "http://other.example"}, {"Sec_Fetch_Site": "cross-site"}, {"Host": "other.example"}]
)
def test_other_sites_cannot_edit(headers: dict[str, str]) -> None:
    gateway = MemoryGateway()
    assert post(gateway, {"action": "set", "name": "k", "seen": ""}, **headers) == 403
    assert gateway.cluster.used == []


@pytest.mark.parametrize("text", ["{a: 1%s}" % ("0" * 30), r'{"\u0000": 1}', r'{a: "\ud800"}'])
def test_what_bson_cannot_hold_is_refused(text: str) -> None:
    edit = {"action": "set", "name": "", "seen": "", "value": text}
    assert post(MemoryGateway(), edit, "?kind=documents&source=a.b") == 400


def test_users_see_the_hot_keys_that_they_may_read_by_their_names() -> None:
    users = {"all": (Right.READ, "*"), "one": (Right.READ, "events"), "none": (Right.READ, "other")}
    gateway = MemoryGateway(access_of(rules_of(**users)))
    keys = [
        (9, "redis-3", metadata_key(b"cart")),
        (8, "redis-3", b"0000/ppage"),
        (7, "events", b"e\1"),
        (6, "gateway-settings", b"s"),
    ]
    gateway.cluster.statuses = {
        "old": {},
        "silent": None,
        "new": {"requested_keys": [[*one[:2], one[2].hex()] for one in keys]},
    }
    shown = {
        user: [(one["source"], one["name"]) for one in get(gateway, "hot-keys", user=user)["keys"]] for user in users
    }
    assert shown == {"all": [("3", "cart"), ("events", r"e\x01")], "one": [("events", r"e\x01")], "none": []}


def test_the_history_has_the_mean_rates_of_an_hour() -> None:
    history = History()
    for at_s, reads in [(0, 500), (10, 600), (20, None), (30, 700), (40, 50)]:  # it is silent once, and restarts
        status = {"role": "node", "reads": reads, "latencies": {"read": {"p99_ms": 2.5}}}
        history.add({"node1": None if reads is None else status, "coordinator": {"role": "coordinator"}}, at_s)
    assert history.points(50) == [(-40, 10, 0, 2.5, None), (-10, 5, 0, 2.5, None)]
    assert history.points(3_620) == [(-3_580, 5, 0, 2.5, None)]


@pytest.mark.parametrize("query", ["", "?source=shop"])
def test_a_summary_needs_the_name_of_a_collection(query: str) -> None:
    assert asyncio.run(MemoryGateway().send(f"GET /v1/console/collection{query}")).status == 400
