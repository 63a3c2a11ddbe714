"""What a gateway says about the tasks while it searches them."""

import asyncio
from types import SimpleNamespace

import pytest

from zkv.gateway import cluster_state
from zkv.monitoring.task_search import Searched
from zkv.net import machine


def test_a_result_from_long_ago_is_not_called_complete(monkeypatch: pytest.MonkeyPatch) -> None:
    async def errors() -> list[bool]:
        search, ended, found = cluster_state._TaskSearch(), asyncio.Event(), []

        async def searched(*_: object) -> Searched:
            await ended.wait()
            return Searched([])

        monkeypatch.setattr(cluster_state, "run_async", searched)
        for now_s, is_quick in (0, True), (15, True), (3_600, False):
            monkeypatch.setattr(machine, "monotonic_s", lambda now_s=now_s: now_s)
            ended.set() if is_quick else ended.clear()
            found.append(bool((await search.added_to(SimpleNamespace(ask=None), None, None))["tasks_error"]))
        return found

    monkeypatch.setattr(cluster_state, "replace", lambda _, **fields: fields)
    monkeypatch.setattr(cluster_state, "_TASKS_WAIT_S", 0.05)
    assert asyncio.run(errors()) == [False, False, True]
