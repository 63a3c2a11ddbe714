"""The changed keys of a database, from its changefeed."""

import asyncio
from collections.abc import AsyncIterator
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.errors import ZkvError
from zkv.gateway import client_log
from zkv.gateway.redis.cluster.events.first_changes import begin_feed, look_at
from zkv.gateway.redis.model.rows import is_metadata

_RETRY_S: Final = 0.2
_POLL_S: Final = 10.0


async def changed_keys(client: AsyncClient, database: int) -> AsyncIterator[list[tuple[bytes, int]]]:
    """Yield an empty list once the changefeed has begun, and then lists of changed (row key, version) pairs.

    It ends, or raises ZkvError, if it may miss a change. Each change of a key writes its metadata row, so other rows
    are skipped. This creates no table, because a restore may need the table's name.
    """
    while True:
        try:
            drops = (await look_at(client, database)).drops
            feed = await begin_feed(client, database, creates=False, causes=False)
            break
        except ZkvError as error:
            client_log.warn("redis tracking", f"redis: cannot track the keys of database {database}: {error.what}")
        await asyncio.sleep(_RETRY_S)
    yield []
    while feed is not None:
        batch = await client.ask(feed.next_request(), timeout_s=_POLL_S)
        yield [(change.key, change.version) for change in batch.changes if is_metadata(change.key)]
    while (await look_at(client, database)).drops == drops:
        if await begin_feed(client, database, creates=False, causes=False) is not None:
            return  # the new table has not kept its first changes
        await asyncio.sleep(_RETRY_S)


async def no_changes(database: int) -> AsyncIterator[list[tuple[bytes, int]]]:
    """Yield one empty list and then wait for ever, for a server without a cluster: all writes are its own."""
    yield []
    await asyncio.Event().wait()
