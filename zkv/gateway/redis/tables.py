"""The tables of the Redis databases: their names, and how they are created, scanned and dropped."""

import asyncio
from collections.abc import AsyncIterator
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.client.admin_calls import ATTEMPT_MS
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.shard.descriptor import ShardState
from zkv.errors import NoSuchTable, Timeout, Unavailable, ZkvError
from zkv.gateway.redis import limits
from zkv.net import machine

_DROP_REQUEST_S: Final = 0.9 * ATTEMPT_MS / 1_000  # ends before the client would send the request again
_DROPPING_S: Final = 30.0  # nodes delete a table of any size at once, so a longer wait is an outage
_POLL_S: Final = 0.05


def table_name(database: int) -> str:
    """The table of a database."""
    return f"redis-{database}"


async def create_table(client: AsyncClient, table: str) -> None:
    """Create the table with one shard, where a transaction is one log entry. Load and size split it later."""
    try:
        await client.create_table(table, "range", delimiter=b"/", if_not_exists=True, timeout_s=limits.REQUEST_S)
    except ZkvError as error:
        error.effect = "none"  # of the command that needs the table
        raise


async def scan_pages(
    client: AsyncClient, table: str, *, start: bytes = b"", prefix: bytes = b"", limit: int | None = None
) -> AsyncIterator[ScanPage]:
    """Iterate over the pages of a scan. Each shows a range of one shard at one moment. Without a table, it ends."""
    scan = Scan(table, start=start, prefix=prefix, limit=limit, page_size=limits.SCAN_ROWS_MAX)
    while (request := scan.next_request()) is not None:
        try:
            page = await client.ask(request, timeout_s=limits.REQUEST_S)
        except NoSuchTable:
            return
        scan.add_page(page)
        yield page


async def drop_table(client: AsyncClient, table: str) -> None:
    """Drop a table that the client has just read. The cluster finishes a drop, whatever happens to the client.

    A request names no particular table of that name, and the next write creates another one. So the request is repeated
    only while the shard map shows that the first table is still in use.
    """
    first, _ = await _state(client, table)
    began_s, failure = machine.monotonic_s(), Unavailable(f"table {table} could not be dropped in time")
    while True:
        current, is_dropping = await _state(client, table)
        if not is_dropping and (current is None or current != first):
            return None
        if machine.monotonic_s() - began_s > (_DROPPING_S if is_dropping else limits.REQUEST_S - _DROP_REQUEST_S):
            failure.effect = "unknown" if is_dropping else failure.effect
            raise failure
        try:
            if not is_dropping:
                return await client.drop_table(table, timeout_s=_DROP_REQUEST_S)
        except NoSuchTable:
            return None
        except (Timeout, Unavailable) as error:
            failure.effect = "unknown" if error.effect != "none" else failure.effect
        except ZkvError as error:
            error.effect = "unknown" if failure.effect != "none" else error.effect
            raise
        await asyncio.sleep(_POLL_S)


async def _state(client: AsyncClient, table: str) -> tuple[int | None, bool]:
    """The id of the table in the client's shard map, and whether it is being dropped."""
    shard_map = await client.shard_map()
    number = next((info.table for info in shard_map.tables if info.name == table), None)
    return number, any(info.table == number and info.state is ShardState.DROPPING for info in shard_map.shards)
