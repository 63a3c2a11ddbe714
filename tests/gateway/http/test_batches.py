"""Batches: their rounds, and the requests that their operations share."""

import asyncio
from typing import Any

import pytest

from tests.gateway.http.memory_gateway import MemoryGateway, Reply
from zkv.core.client.request import READ
from zkv.core.client.retry_policy import batch_error
from zkv.errors import Timeout
from zkv.gateway.http import limits

PUTS = [{"op": "put", "key": f"k{number}", "value": "1"} for number in range(2_100)]


def send(gateway: MemoryGateway, operations: list[Any]) -> Reply:
    return asyncio.run(gateway.send("POST /v1/batch", {"operations": operations}))


def test_results_of_all_rounds_are_in_order() -> None:
    *puts, total = send(MemoryGateway(), [*PUTS, {"op": "increment", "key": "k0"}]).json["results"]
    assert puts == [{"version": number + 1} for number in range(len(PUTS))]
    assert total == {"value": 2}


def test_invalid_last_operation_writes_nothing() -> None:
    gateway = MemoryGateway()
    assert send(gateway, [*PUTS, {"op": "delete", "key": ""}]).status == 400
    assert not gateway.cluster.used


def test_no_round_follows_a_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    gateway, asked = MemoryGateway(), list[object]()

    def silent(request: Any) -> Timeout:
        asked.extend(request.items)
        return Timeout("no answer", effect="unknown")

    monkeypatch.setattr(gateway.cluster, "_result", silent)
    effects = [result["problem"]["effect"] for result in send(gateway, PUTS).json["results"]]
    assert (effects, len(asked)) == (["unknown"] * 1_000 + ["none"] * 1_100, 1_000)


def test_full_reply_ends_the_reads_of_later_rounds_but_not_their_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 1_000)
    gateway = MemoryGateway()
    *_, read, write = send(gateway, [*PUTS[:1_000], {"op": "get", "key": "k0"}, PUTS[0]]).json["results"]
    assert (read["problem"]["status"], write) == (413, {"version": 1_001})
    assert ("read", "default") not in gateway.cluster.used


def test_reads_and_puts_share_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    gateway, sizes = MemoryGateway(), list[int]()
    result = gateway.cluster._result
    monkeypatch.setattr(gateway.cluster, "_result", lambda one: sizes.append(len(one.items)) or result(one))
    send(gateway, PUTS[:199])
    *found, missing = send(gateway, [{"op": "get", "key": put["key"]} for put in PUTS[:200]]).json["results"]
    assert found == [{"key": f"k{number}", "value": "1", "version": number + 1} for number in range(199)]
    assert (missing, sizes) == ({"key": "k199", "value": None}, [199] + [8] * 25)


def test_operations_on_one_key_keep_their_order() -> None:
    gateway = MemoryGateway()
    operations = [PUTS[1], {"op": "increment", "key": "k0"}, PUTS[0] | {"value": "7"}, {"op": "increment", "key": "k0"}]
    assert send(gateway, operations).json["results"] == [{"version": 1}, {"value": 1}, {"version": 3}, {"value": 8}]


@pytest.mark.parametrize("more", [{"op": "get"}, {"op": "put", "value": "1"}])
def test_failure_of_one_key_leaves_the_others_their_results(more: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    gateway, failure = MemoryGateway(), {b"b": Timeout("no answer")}
    result = gateway.cluster._result
    monkeypatch.setattr(gateway.cluster, "_result", lambda request: batch_error(result(request) | failure))
    results = send(gateway, [{"key": key, **more} for key in "abc"]).json["results"]
    assert [one.get("problem", {}).get("status") for one in results] == [None, 504, None]


@pytest.mark.parametrize("late", ["get", "put"])
def test_reads_and_writes_of_one_key_keep_their_order(late: str, monkeypatch: pytest.MonkeyPatch) -> None:
    gateway = MemoryGateway()
    ask = gateway.cluster.ask

    async def overtaken(request: Any) -> Any:
        await asyncio.sleep(0)
        return await ask(request)

    def ask_late(request: Any, **_: Any) -> Any:
        is_late = (getattr(request, "kind", None) == READ) == (late == "get")
        return asyncio.ensure_future(overtaken(request)) if is_late else ask(request)

    monkeypatch.setattr(gateway.cluster, "ask", ask_late)
    get = {"op": "get", "key": "k0"}
    results = send(gateway, [get, PUTS[0], PUTS[1], get, {"op": "delete", "key": "k0"}, get]).json["results"]
    assert [one["value"] for one in results if "key" in one] == [None, "1", None]


@pytest.mark.parametrize(
    ("second", "value"), [({"op": "put", "value": "7"}, "7"), ({"op": "increment"}, "2"), ({"op": "delete"}, None)]
)
def test_write_does_not_overtake_a_slow_put_of_its_key(
    second: Any, value: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    gateway = MemoryGateway()
    ask = gateway.cluster.ask

    async def overtaken(request: Any) -> Any:
        await asyncio.sleep(0)
        return await ask(request)

    def ask_late(request: Any, **_: Any) -> Any:
        is_first = getattr(request, "items", ()) and getattr(request.items[0], "value", None) == b"1"
        return asyncio.ensure_future(overtaken(request)) if is_first else ask(request)

    monkeypatch.setattr(gateway.cluster, "ask", ask_late)
    operations = [{"op": "put", "key": "k", "value": "1"}, {"key": "k", **second}, {"op": "get", "key": "k"}]
    assert send(gateway, operations).json["results"][-1]["value"] == value
