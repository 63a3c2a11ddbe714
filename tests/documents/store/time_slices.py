"""Runs operations on documents with a limited number of time slices."""

import asyncio
from collections.abc import Callable
from typing import Any

from tests.documents.store.shop import USERS, Shop
from zkv.client.documents.async_metering import run_metered
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.requests import Steps
from zkv.errors import Timeout

Operation = Callable[[Shop], Steps[Any]]


def loop(inner: Any) -> Any:
    return {"$reduce": {"input": {"$range": [0, 2000]}, "initialValue": 0, "in": inner}}


ENDLESS = loop(loop(loop({"$add": ["$$value", 1]})))


def update(change: Any, filter: Any = None, **options: Any) -> Operation:
    def steps(shop: Shop) -> Steps[Any]:
        answer = yield from shop.client.update(USERS, [{"q": filter or {"_id": 1}, "u": change, **options}])
        for error in answer.get("writeErrors", ()):
            raise DocumentError(error["errmsg"], error["code"])
        return answer

    return steps


async def run(shop: Shop, operation: Operation, slices: float = float("inf")) -> Any:
    """Run an operation on the event loop. It has so many further slices before its time limit."""

    async def ask(request: Any) -> Any:
        await asyncio.sleep(0)
        return shop.memory.ask(request)

    def check() -> None:
        nonlocal slices
        slices -= 1
        if slices < 0:
            raise Timeout("operation exceeded time limit")

    return await run_metered(operation(shop), ask, check)
