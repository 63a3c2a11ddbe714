"""Redis commands whose commits go to a table with a quota. No sweeper runs."""

import asyncio

from tests.core.node.quotas import Limited
from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Rejected
from zkv.errors import QuotaExceeded
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.server.service import RedisServer


class _CopiedRows(MemoryRows):
    """Reads come from memory, so they do not show evictions."""

    def __init__(self, trio: Limited) -> None:
        super().__init__()
        self._trio = trio

    async def commit(self, required, writes, flushed=(), in_parts=False, reservation=None):
        if not await self.hold(required):
            return None
        checks = [CheckVersion(b"absent", 0)] if required else []  # the shard has other versions than the memory
        if isinstance(reply := self._trio.write(*checks, *[operation for _, operation in writes]), Rejected):
            raise QuotaExceeded(reply.detail, effect="none")
        return await super().commit(required, writes, flushed, in_parts)


def redis_on(trio: Limited, loop: asyncio.AbstractEventLoop) -> tuple[RedisClient, MemoryRows]:
    rows = _CopiedRows(trio)
    return RedisClient(RedisServer(rows, 6379, Channels()), loop), rows
