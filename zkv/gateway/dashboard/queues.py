"""Lists the work queues of a table with their counts, and the dead letters of one queue.

The cluster keeps no list of queues, so the console recognises a queue by its rows. `zkv.core.client.queues.rows`
describes them. The console only reads, and so needs only the right `read`. It does not call `Queue.counts`, which reads
a row for each job without a limit, and can create the table and the queue's clock.
"""

import re
from typing import Final, NamedTuple

from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.core.client.queues.queue import counts_of
from zkv.core.client.queues.rows import DELIMITER, LEASE, QueueRows, Span, name_of
from zkv.core.client.scan import Scan, ScanPage, encode_cursor
from zkv.core.shard.large_values.messages import StoredValue
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import CodecError, InvalidRequest
from zkv.gateway.dashboard.rows import require_user_table
from zkv.gateway.dashboard.sources import SearchTime, Shown, scanned_page
from zkv.gateway.dashboard.texts import bytes_of, line_of, text_of
from zkv.gateway.http import limits
from zkv.gateway.redis.model.tables import first_bytes
from zkv.limits import QUEUE_NAME_CHARACTERS_MAX

# Each job has a body, which is the first row of its queue. A queue without jobs can still have one of the other rows.
_OF_QUEUE: Final = re.compile(rb"[^/]+/(?:body/[0-9a-f]{24}|waiters|waiter/\d+)")
_OF_QUEUE_IF_EMPTY: Final = re.compile(rb"[^/]+/(?:clock|version)")
_ROWS_PER_READ: Final = 100  # while the console looks for the next queue


class _Count(NamedTuple):
    """The rows in a range of keys, and the leases among them. `is_cut`: the range has further, uncounted rows."""

    rows: int
    leases: int
    is_cut: bool


class Queues:
    """The queues of one table, opened for one request. `client` has the rights of the user."""

    def __init__(self, client: AsyncClient, table: str) -> None:
        require_user_table(table)
        self._client = client
        self._table = table

    async def page(self, cursor: str | None) -> Shown:
        """Return the next queues with their counts as `items`, and the `cursor` for further ones.

        After each read, the scan skips the remaining rows of the last key group, so a long queue costs no more to find
        than a short one. The time of a request is limited, so a page with a cursor can be empty.
        """
        items: list[Shown] = []
        time = SearchTime()
        while True:
            page = await self._read(cursor)
            for name in _queue_names(page):
                items.append(await self._counted(name))
                if len(items) >= limits.CONSOLE_PAGE_ITEMS or time.is_over:
                    return {"items": items, "cursor": encode_cursor(_after_group(name.encode()), reverse=False)}
            cursor = _cursor_after(page)
            if cursor is None or time.is_over:
                return {"items": items, "cursor": cursor}

    async def dead_letters(self, queue: str, cursor: str | None) -> Shown:
        """Return the next dead letters of a queue, in the order of their ids.

        Values can be large, so a letter has only the key of its value, `body`. The page reads that row on demand.
        """
        rows = QueueRows(self._table, bytes_of(queue).decode(errors="replace"))
        page_size = limits.CONSOLE_PAGE_ITEMS + 1
        scan = Scan(self._table, prefix=rows.dead.start, cursor=cursor, page_size=page_size, headers=True)
        return await scanned_page(self._client, scan, lambda key, value: _letter(rows, key, value), [])

    async def _read(self, cursor: str | None) -> ScanPage:
        request = Scan(self._table, cursor=cursor, page_size=_ROWS_PER_READ, headers=True).next_request()
        assert request is not None
        page = await self._client.ask(request)
        if page.partitioner != Partitioner.RANGE:
            raise InvalidRequest(f"table {self._table} is a hash table, and queues are rows of a range table")
        return page

    async def _counted(self, name: str) -> Shown:
        """Return a queue's name and its numbers of ready, delayed, claimed and dead jobs, as `Queue.counts` has them.

        `at_least` names the counts that have stopped at the console's limit.
        """
        rows = QueueRows(self._table, name)
        first_later = rows.timed_key(await run_async(self._client.ask, rows.read_now_ms()) + 1)
        due = await self._count(Span(rows.timed.start, first_later))
        later = await self._count(Span(first_later, rows.timed.end))
        ready = await self._count(rows.ready)
        held = await self._count(rows.held)
        dead = await self._count(rows.dead)
        counts = counts_of(
            ready=ready.rows,
            timed=due.rows + later.rows,
            due=due.rows,
            held=held.rows - held.leases,
            leases=held.leases,
            dead=dead.rows,
        )
        is_cut = {
            "ready": ready.is_cut or due.is_cut or held.is_cut,
            "delayed": later.is_cut,
            "claimed": held.is_cut,
            "dead": dead.is_cut,
        }
        at_least = [state for state in counts._fields if is_cut[state]]
        return {"queue": line_of(name.encode()), **counts._asdict(), "at_least": at_least}

    async def _count(self, span: Span) -> _Count:
        """Count the rows in a range of keys and the leases among them, up to CONSOLE_COUNTED_JOBS_MAX rows.

        One further row is read, which tells whether there are more, and whether the last job has a lease.
        """
        most = limits.CONSOLE_COUNTED_JOBS_MAX
        scan = Scan(self._table, start=span.start, end=span.end, limit=most + 1, headers=True)
        are_leases: list[bool] = []
        while (request := scan.next_request()) is not None:
            page = await self._client.ask(request)
            scan.add_page(page)
            are_leases += [key.endswith(LEASE) for key, _, _ in page.rows]
        is_cut = len(are_leases) > most
        counted = are_leases[: most - 1 if is_cut and are_leases[most] else most]
        return _Count(len(counted), sum(counted), is_cut)


def _queue_names(page: ScanPage) -> list[str]:
    """Return the queues that have rows in the page. The table can also have other key groups."""
    keys = [
        key
        for key, _, value in page.rows
        if _OF_QUEUE.fullmatch(key) or (value == b"" and _OF_QUEUE_IF_EMPTY.fullmatch(key))
    ]
    names = {name: name.decode(errors="replace") for name in map(name_of, keys)}
    return [text for name, text in names.items() if text.encode() == name and len(text) <= QUEUE_NAME_CHARACTERS_MAX]


def _after_group(name: bytes) -> bytes:
    return after_prefix(name + DELIMITER)


def _cursor_after(page: ScanPage) -> str | None:
    """Return the cursor at which the search continues after the page, or None at the end of the table.

    That is after the key group of the last row. If that row can precede bodies of jobs, it is at these bodies.
    """
    if page.position is None:
        return None
    last = page.rows[-1][0] if page.rows else b""
    start = b""
    if DELIMITER in last:
        bodies = name_of(last) + b"/body/"
        start = bodies if last < bodies else _after_group(name_of(last))
    return encode_cursor(max(page.position, start), reverse=False)


def _letter(rows: QueueRows, key: bytes, value: StoredValue) -> Shown:
    """Return a dead letter's entry in a list: its job id, attempts and error, and the key of its value.

    A row that is no record of a job gets an entry too, because the count of dead letters includes it.
    """
    job_id = line_of(key.removeprefix(rows.dead.start))
    try:
        record = rows.record((key, 0, first_bytes(value)))
    except CodecError:
        return {"name": job_id, "attempts": None, "error": "This row is no record of a job.", "body": line_of(key)}
    error = text_of(record.error.encode())
    return {"name": job_id, "attempts": record.attempts, "error": error, "body": line_of(rows.body_key(record.id))}
