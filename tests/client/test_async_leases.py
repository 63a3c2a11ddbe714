"""The lease of the asyncio client, with a client that grants each request."""

import asyncio
from typing import Any

from zkv.client.locks.leases import AsyncLease


def test_put_copies_its_buffer_before_another_task_runs() -> None:
    sent: list[bytes] = []

    async def ask(request: Any, *, timeout_s: object = None) -> Any:
        sent.append(request.items[0].value)
        return 1

    async def work() -> None:
        buffer = bytearray(b"first")
        asyncio.get_running_loop().call_soon(buffer.clear)
        await AsyncLease(ask, ttl_s=600).put("k", buffer)

    asyncio.run(work())
    assert sent == [b"first"]
