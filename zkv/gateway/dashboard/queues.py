"""Lists the work queues of a table with their counts, and the dead letters of one queue.

The console only reads, and so needs only the right `read`.
"""

from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.core.client.queues.rows import QueueRows
from zkv.core.client.scan import Scan
from zkv.core.shard.large_values.messages import StoredValue
from zkv.errors import CodecError
from zkv.gateway.dashboard.rows import require_user_table
from zkv.gateway.dashboard.sources import SearchTime, Shown, scanned_page
from zkv.gateway.dashboard.texts import bytes_of, line_of, text_of
from zkv.gateway.http import limits
from zkv.gateway.redis.model.tables import first_bytes
from zkv.monitoring.queues import count_jobs, cursor_after, find_queues


class Queues:
    """The queues of one table, opened for one request. `client` has the rights of the user."""

    def __init__(self, client: AsyncClient, table: str) -> None:
        require_user_table(table)
        self._client = client
        self._table = table

    async def page(self, cursor: str | None) -> Shown:
        """Return the next queues with their counts as `items`, and the `cursor` for further ones.

        The time of a request is limited, so a page with a cursor can be empty.
        """
        items: list[Shown] = []
        time = SearchTime()
        while True:
            names, cursor = await run_async(self._client.ask, find_queues(self._table, cursor))
            for name in names:
                items.append(await self._counted(name))
                if len(items) >= limits.CONSOLE_PAGE_ITEMS or time.is_over:
                    return {"items": items, "cursor": cursor_after(name.encode())}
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

    async def _counted(self, name: str) -> Shown:
        """Return a queue's name and its numbers of ready, delayed, claimed and dead jobs, as `Queue.counts` has them.

        `at_least` names the counts that have stopped at the console's limit.
        """
        rows = QueueRows(self._table, name)
        counts, at_least, _ = await run_async(self._client.ask, count_jobs(rows, limits.CONSOLE_COUNTED_JOBS_MAX))
        return {"queue": line_of(name.encode()), **counts._asdict(), "at_least": at_least}


def _letter(rows: QueueRows, key: bytes, value: StoredValue) -> Shown:
    """Return a dead letter's entry in a list: its job id, attempts and error, and the key of its value.

    A row that is no record of a job gets an entry too, because the count of dead letters includes it.
    """
    job_id = line_of(key.removeprefix(rows.dead.start))
    try:
        record = rows.record((key, 0, first_bytes(value)))
    except CodecError:
        return {"name": job_id, "attempts": None, "error": "This row is no record of a job.", "body": line_of(key)}
    error = text_of(record.note.encode())
    return {"name": job_id, "attempts": record.attempts, "error": error, "body": line_of(rows.body_key(record.id))}
