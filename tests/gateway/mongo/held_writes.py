"""Inserts for the tests of times, and a way to keep one of them in progress."""

import asyncio
from typing import Any

import pytest

from tests.gateway.mongo.secured import Document, Secured
from zkv.core.client.request import KeyRequest


def insert(number: int) -> Document:
    return {"insert": "people", "documents": [{"_id": number}], "$db": "shop"}


def hold_first_write(shop: Secured, monkeypatch: pytest.MonkeyPatch) -> tuple[asyncio.Event, asyncio.Event]:
    """Return the event that the next write sets when it is sent, and the one that it waits for before it commits."""
    is_sent, may_commit, ask = asyncio.Event(), asyncio.Event(), shop.ask

    async def hold(request: Any, **options: object) -> Any:
        if isinstance(request, KeyRequest) and request.is_atomic and not is_sent.is_set():
            is_sent.set()
            await may_commit.wait()
        return await ask(request, **options)

    monkeypatch.setattr(shop, "ask", hold)
    return is_sent, may_commit
