"""The changes of a table as server-sent events, or as lines of JSON."""

from collections.abc import AsyncGenerator
from typing import Final

import msgspec

from zkv.client.iterators import AsyncChangeIterator
from zkv.core.client.changefeeds.changefeed import Change
from zkv.errors import ZkvError
from zkv.gateway.http import arguments as a
from zkv.gateway.http.call import Call
from zkv.gateway.http.error_responses import members, status_of
from zkv.gateway.http.messages import EVENTS, NDJSON, STREAM_HEADERS, Response
from zkv.gateway.http.router import table_name
from zkv.gateway.http.rows import row_of

_QUIET_S: Final = 5.0  # after this time without a change, the client gets the cursor as a sign of life
_encode = msgspec.json.Encoder().encode


async def watch(call: Call, table: bytes) -> Response:
    """Answer with an endless stream of the table's changes, as server-sent events or lines of JSON.

    The stream resumes after the cursor in the header Last-Event-ID or in the parameter `after`.
    """
    request, query, name = call.request, call.query, table_name(table)
    after = request.header(b"last-event-id") or query.get("after")
    feed = call.open(name).watch(a.raw(query.get("prefix")), table=name, after=after, timeout_s=_QUIET_S)
    await feed.begin()
    as_lines = a.accepts(request, NDJSON)
    content_type = NDJSON if as_lines else EVENTS
    parts = _parts(feed, as_lines)
    return Response(200, content_type=content_type, headers=STREAM_HEADERS, stream=parts, endless=True)


async def _parts(feed: AsyncChangeIterator, as_lines: bool) -> AsyncGenerator[bytes]:
    """Yield the body of the stream: a part for each change, and the cursor at the start and after each quiet period.

    An error ends the stream with a part that has the problem and the cursor.
    """
    yield _progress(feed.cursor, as_lines)
    while True:
        try:
            async for change in feed:
                yield _change(change, as_lines)
        except ZkvError as error:
            problem = _encode({"problem": members(error, status_of(error)), "cursor": feed.cursor})
            yield problem + b"\n" if as_lines else b"event: problem\ndata: " + problem + b"\n\n"
            return
        yield _progress(feed.cursor, as_lines)


def _change(change: Change, as_lines: bool) -> bytes:
    row = row_of(change.key, change.stored, change.version)
    if as_lines:
        return _encode(row | {"cursor": change.cursor}) + b"\n"
    return b"id: " + change.cursor.encode() + b"\ndata: " + _encode(row) + b"\n\n"


def _progress(cursor: str, as_lines: bool) -> bytes:
    """Encode a cursor without a change. A browser fires no event for it, but keeps the id to resume from."""
    return _encode({"cursor": cursor}) + b"\n" if as_lines else b"id: " + cursor.encode() + b"\n\n"
