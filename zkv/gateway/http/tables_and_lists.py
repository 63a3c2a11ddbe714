"""Tables, and the rows of a table page by page."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import suppress
from typing import Final

import msgspec

from zkv import limits
from zkv.client.aio import AsyncClient
from zkv.client.scan_iterators import AsyncScanIterator
from zkv.core.client.scan import VersionedRow
from zkv.core.client.transactions.snapshot_requests import SnapshotRequest
from zkv.core.shardmap.messages import MapSnapshot
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import InvalidRequest, NoSuchTable, Timeout, ZkvError
from zkv.gateway.http import arguments as a
from zkv.gateway.http.call import Call
from zkv.gateway.http.error_responses import members, status_of
from zkv.gateway.http.messages import NDJSON, Response, to_json
from zkv.gateway.http.router import table_name
from zkv.gateway.http.rows import Row, encoded, row_of

_PAGE_ROWS: Final = 100
_PART_BYTES: Final = 32 * 1024
_encode = msgspec.json.Encoder().encode


class TableBody(msgspec.Struct, forbid_unknown_fields=True):
    """The settings of a new table, as in `Client.create_table`."""

    partitioner: str = "hash"
    replicas: int | None = None
    shards: int | None = None
    splits: list[str] = []
    delimiter: str | None = None


_table_body = a.decoder(TableBody)


async def show_all(call: Call) -> Response:
    """Answer with the name, the settings and the number of shards of each table."""
    return Response(200, to_json({"tables": await _rows(call.open_cluster())}))


async def show(call: Call, table: bytes) -> Response:
    """Answer with the settings and the number of shards of one table. Raises NoSuchTable."""
    name = table_name(table)
    found = [row for row in await _rows(call.open(name)) if row["table"] == name]
    if not found:
        raise NoSuchTable(f"there is no table {name!r}")
    return Response(200, to_json(found[0]))


async def create(call: Call, table: bytes) -> Response:
    """Create a table with the settings in the body, and answer with 201 and its description.

    The same request again changes nothing.
    """
    name = table_name(table)
    client = call.open(name)
    settings = msgspec.structs.asdict(a.from_json(call.request.body or b"{}", _table_body))
    await client.create_table(name, **settings)
    return (await show(call, table))._replace(status=201)


async def drop(call: Call, table: bytes) -> Response:
    """Drop a table with its rows."""
    name = table_name(table)
    await call.open(name).drop_table(name)
    return Response(204)


async def scan(call: Call, table: bytes) -> Response:
    """Answer with one page of the table's rows and a cursor for the next page.

    With `Accept: application/x-ndjson`, stream all rows instead. The URL's parameters choose range, order and limit.
    """
    query, name = call.query, table_name(table)
    client = call.open(name)
    limit, is_stream = a.number(query.get("limit"), "limit"), a.accepts(call.request, NDJSON)
    if not is_stream:
        limit = _PAGE_ROWS if limit is None else limit
        if not 0 < limit <= limits.SCAN_PAGE_ROWS_MAX:
            raise InvalidRequest(f"limit must be 1 to {limits.SCAN_PAGE_ROWS_MAX}, or any with Accept: {NDJSON}")
    found = client.scan(
        a.raw(query.get("start")),
        a.raw(query.get("end")),
        a.raw(query.get("prefix")),
        limit=limit,
        reverse=a.is_set(query.get("reverse"), "reverse"),
        table=name,
        cursor=query.get("cursor"),
    )
    rows = found.with_versions()
    if is_stream:
        first = await anext(rows, None)  # so that an error of the request is no part of the stream
        return Response(200, content_type=NDJSON, stream=_lines(found, rows, first))
    page, budget = list[msgspec.Raw](), call.budget()
    async for row in rows:
        page.append(msgspec.Raw(await encoded(row_of(row.key, row.value, row.version), budget)))
        if budget.excess() is not None:
            break
    return Response(200, to_json({"rows": page, "cursor": found.cursor}))


async def _rows(client: AsyncClient) -> list[Row]:
    shard_map = ShardMap(await current_map(client))
    return [
        {
            "table": name,
            "partitioner": info.partitioner.name.lower(),
            "replicas": info.replicas,
            "shards": len(shard_map.shards_of(info.table)),
            "delimiter": info.delimiter.decode("latin-1") or None,
        }
        for name, info in sorted(shard_map.tables_by_name.items())
    ]


async def current_map(client: AsyncClient) -> MapSnapshot:
    """Return the cluster's current shard map. The client's cached map can lack a change by another gateway.

    To force a refresh, this asks for a table with the empty name, which never exists. A client fetches the map again
    before it reports a missing table. Only that request for the map is sent, and it needs no right.
    """
    try:
        with suppress(NoSuchTable):
            await client.ask(SnapshotRequest([""]))
    except Timeout as error:
        raise Timeout("no process of the cluster has sent the shard map in time", advice="try again") from error
    return await client.shard_map()


async def _lines(
    found: AsyncScanIterator, rows: AsyncIterator[VersionedRow], row: VersionedRow | None
) -> AsyncGenerator[bytes]:
    """Yield the rows as lines of JSON, in parts of about 32 KiB, beginning with the already read `row`.

    A last line has the count and the cursor, and says whether the scan is complete or has met an error.
    """
    part, size, count = list[bytes](), 0, 0
    end: Row = {"complete": True}
    try:
        while row is not None:
            part.append(_encode(row_of(row.key, row.value, row.version)))
            size, count = size + len(part[-1]), count + 1
            if size > _PART_BYTES:
                yield b"\n".join([*part, b""])
                part, size = [], 0
            row = await anext(rows, None)
    except ZkvError as error:
        end = {"complete": False, "problem": members(error, status_of(error))}
    part.append(_encode(end | {"rows": count, "cursor": found.cursor}))
    yield b"\n".join([*part, b""])
