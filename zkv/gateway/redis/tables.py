"""The tables of the Redis databases: their names, and how they are created and scanned."""

from collections.abc import AsyncIterator
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.client.scan import Scan, ScanPage
from zkv.errors import NoSuchTable, ZkvError
from zkv.gateway.redis import limits

DATABASES: Final = 16
SYSTEM_DATABASE: Final = 16  # has the scripts and functions; clients cannot select it
CHANNELS_TABLE: Final = "redis-channels"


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


async def has_table(client: AsyncClient, table: str) -> bool:
    """Whether the table exists."""
    return bool([page async for page in scan_pages(client, table, limit=1)])
