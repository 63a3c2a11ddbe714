"""The tables of the Redis databases: their names, and how they are created and scanned.

A flush in a transaction must be sure that a database without a table stays empty, but no commit can require that a
table is absent. So before a gateway creates the table of a database, it marks the database as used, by a row that is
never deleted. A flush that has found no table requires that there is no mark (rule 41).
"""

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import suppress
from operator import itemgetter
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.client.key_tallies import Tally, tally_request, tally_window
from zkv.core.client.large_values.reads import with_headers
from zkv.core.client.request import LINEARIZABLE, SCAN, KeyRequest
from zkv.core.client.scan import Scan, ScanPage, ScanWindow, encode_cursor
from zkv.core.formats.redis import REDIS_CHANNELS, is_redis_database
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.errors import AccessDeniedError, NoSuchTable, ZkvError
from zkv.gateway.redis.model.rows import is_metadata
from zkv.gateway.redis.protocol import limits
from zkv.limits import TALLY_ROWS_MAX
from zkv.monitoring import gateways

DATABASES: Final = 16
SYSTEM_DATABASE: Final = 16  # has the scripts and functions; clients cannot select it
CHANNELS_TABLE: Final = REDIS_CHANNELS
TABLES: Final = tuple([f"redis-{database}" for database in range(SYSTEM_DATABASE + 1)])


def table_name(database: int) -> str:
    """Return the name of the zkv table that stores a Redis database, such as `redis-0`."""
    return TABLES[database]


async def create_table(client: AsyncClient, table: str) -> None:
    """Create the table unless it exists. The table of a Redis database is first marked as used.

    It has one shard, where a transaction is one log entry. Load and size split it later.
    """
    try:
        if is_redis_database(table):
            with suppress(AccessDeniedError):  # only an import has fewer rights than a gateway
                await _mark_used(client, table)
        await _create(client, table)
    except ZkvError as error:
        raise error.with_effect("none") from None  # the command that needs the table has had no effect


async def _create(client: AsyncClient, table: str) -> None:
    await client.create_table(table, "range", delimiter=b"/", if_not_exists=True, timeout_s=limits.REQUEST_S)


def _mark_of(table: str) -> bytes:
    return gateways.USED_PREFIX + table.encode()


async def _mark_used(client: AsyncClient, table: str) -> None:
    if not await _is_used(client, table):
        await client.put(_mark_of(table), b"", table=gateways.TABLE, timeout_s=limits.REQUEST_S)


async def _is_used(client: AsyncClient, table: str) -> bool:
    """Whether a database is marked as used. It creates the table of the marks if that is missing."""
    try:
        return await client.get(_mark_of(table), table=gateways.TABLE, timeout_s=limits.REQUEST_S) is not None
    except NoSuchTable:
        await _create(client, gateways.TABLE)
        return False


def unused_checks(databases: Iterable[int]) -> list[tuple[str, AtomicOperation]]:
    """Return the conditions by which a commit requires that these databases are not marked as used."""
    return [(gateways.TABLE, CheckVersion(_mark_of(table_name(database)), 0)) for database in databases]


async def create_used(client: AsyncClient, databases: Sequence[int]) -> None:
    """Create the tables of the databases that are marked as used. The gateway that marked one can have stopped."""

    async def create(table: str) -> None:
        if await _is_used(client, table):
            await _create(client, table)

    try:
        await asyncio.gather(*[create(table_name(database)) for database in databases])
    except ZkvError as error:
        raise error.with_effect("none") from None


async def scan_pages(
    client: AsyncClient, table: str, *, start: bytes = b"", prefix: bytes = b"", limit: int | None = None
) -> AsyncIterator[ScanPage]:
    """Iterate over the pages of a scan. Each shows a range of one shard at one moment. A missing table has no pages.

    A page has only the first bytes of a large string. `start` is a row key, or the position of an earlier page.
    """
    cursor = encode_cursor(start, reverse=False) if start else None
    scan = Scan(table, cursor=cursor, prefix=prefix, limit=limit, page_size=limits.SCAN_ROWS_MAX, headers=True)
    while (request := scan.next_request()) is not None:
        try:
            page = await client.ask(request, timeout_s=limits.REQUEST_S)
        except NoSuchTable:
            return
        scan.add_page(page)
        rows = [(key, version, first_bytes(value)) for key, version, value in page.rows]
        yield page._replace(rows=tuple(rows))


async def scan_metadata(
    client: AsyncClient, table: str, start: bytes, end: bytes, limit: int, *, reverse: bool = False, enough: int = 0
) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
    """Read metadata rows of a range with one request, which shows a part of one shard at one moment.

    Returns (row key, first bytes) pairs, and the row key at which the range continues, or None at its end. A missing
    table has no rows. For `enough`, see Rows.metadata_rows.
    """
    window = ScanWindow(start, end, b"", limit, reverse, None, only_keys=True, enough=enough)
    rows, position = await read_window(client, table, window)
    return [(key, row) for key, _, row in rows if is_metadata(key)], position


async def select_keys(client: AsyncClient, table: str, start: bytes, end: bytes, part: bytes, limit: int) -> Tally:
    """Let a node select metadata rows with one request: see Rows.selected_rows. A missing table has no rows."""
    window = tally_window(start, end, TALLY_ROWS_MAX)._replace(limit=limit, name_part=part)
    try:
        return await client.ask(tally_request(table, window), timeout_s=limits.REQUEST_S)
    except NoSuchTable:
        return Tally(0, 0, (), None)


async def read_window(
    client: AsyncClient, table: str, window: ScanWindow
) -> tuple[list[tuple[bytes, int, bytes]], bytes | None]:
    """Read one page as (row key, version, first bytes), and return it with the position of the next one, or None."""
    size = len(window.start) + len(window.end) + OPERATION_BYTES
    request = KeyRequest[ScanPage](SCAN, table, LINEARIZABLE, (window,), lambda page, _: page, size)
    try:
        page = await client.ask(with_headers(request), timeout_s=limits.REQUEST_S)
    except NoSuchTable:
        return [], None
    if LargeValue not in map(type, map(itemgetter(2), page.rows)):  # the usual case, for speed
        return list(page.rows), page.position
    return [(key, version, first_bytes(value)) for key, version, value in page.rows], page.position


async def has_table(client: AsyncClient, table: str) -> bool:
    """Whether the table exists."""
    return bool([page async for page in scan_pages(client, table, limit=1)])


def first_bytes(value: StoredValue) -> bytes:
    """Return the value of a row. Of a large string, return the first bytes, which show its type and expiry time."""
    return value.first if isinstance(value, LargeValue) else value
