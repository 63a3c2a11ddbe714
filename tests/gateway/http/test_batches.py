"""Batches with more operations than one round."""

import asyncio
from typing import Any

import pytest

from tests.gateway.http.memory_gateway import MemoryGateway, Reply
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

    def silent(request: object) -> Timeout:
        asked.append(request)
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
