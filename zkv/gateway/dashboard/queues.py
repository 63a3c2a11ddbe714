"""Lists the work queues of a table or app with their workers and dead letters, and retries or discards those."""

import re
from typing import Final, Literal

import msgspec

from zkv.client.aio import AsyncClient
from zkv.client.queues.blocking import wall_ms
from zkv.client.runners import run_async
from zkv.core.apps.queues.rows import QueueRows, name_of
from zkv.core.apps.queues.task_rows import TaskRows, rows_of
from zkv.core.apps.tasks.bulk import Action, change_letter
from zkv.core.apps.tasks.listing import find_records
from zkv.core.apps.tasks.of_tenants.whole_queue import across, first_cursor, is_in_partitions, locate
from zkv.core.apps.tasks.pauses import is_paused
from zkv.core.client.large_values.reads import get_header
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Steps
from zkv.core.formats import apps
from zkv.errors import InvalidRequest
from zkv.gateway.dashboard.dead_letters import listed_letter
from zkv.gateway.dashboard.jobs import Jobs
from zkv.gateway.dashboard.names import job_names
from zkv.gateway.dashboard.plain_jobs import plain_page
from zkv.gateway.dashboard.rows import Rows
from zkv.gateway.dashboard.sources import SearchTime, Shown, changed, scanned_page
from zkv.gateway.dashboard.texts import bytes_of, digest_of, line_of, text_of
from zkv.gateway.http import limits
from zkv.gateway.redis.model.tables import first_bytes
from zkv.monitoring.queues import count_jobs, cursor_after, find_queues
from zkv.monitoring.tasks import read_activity

_APP_SOURCE: Final = re.compile(rf"{apps.TABLE}\.({apps.NAME_PATTERN})\.\*")


class LetterChange(msgspec.Struct, forbid_unknown_fields=True):
    """What the user does with the dead letter that was listed with this `name` and `seen`."""

    action: Literal["retry", "discard"]
    name: str
    seen: str


def source_of(app: str) -> str:
    """The `source` of an app's queues, which is also the name in the right to that app."""
    return f"{apps.TABLE}.{app}.*"


def app_in(source: str) -> str:
    """The app that a `source` names, or "" if it names a table."""
    found = _APP_SOURCE.fullmatch(source)
    return found[1] if found else ""


class Queues:
    """The queues of one table or app, opened for one request. With `app`, it reads only that app's queues."""

    def __init__(self, client: AsyncClient, table: str, app: str = "") -> None:
        self._app = app
        self._client = client
        self._table = table

    async def page(self, cursor: str | None) -> Shown:
        """Return the next queues with their counts as `items`, and the `cursor` for further ones.

        The time of a request is limited, so a page with a cursor can be empty.
        """
        items: list[Shown] = []
        time = SearchTime()
        while True:
            names, cursor = await run_async(self._client.ask, find_queues(self._table, cursor, self._app))
            for name in names:
                items.append(await self._counted(name))
                if len(items) >= limits.CONSOLE_PAGE_ITEMS or time.is_over:
                    return {"items": items, "cursor": cursor_after(name.encode(), self._app)}
            if cursor is None or time.is_over:
                return {"items": items, "cursor": cursor}

    async def dead_letters(self, queue: str, cursor: str | None) -> Shown:
        """Return the next dead letters of a queue, in the order of their ids.

        Values can be large, so a letter has only the key of its value, `body`. The page reads that row on demand.
        """
        rows = self._rows(bytes_of(queue))
        if isinstance(rows, TaskRows) and is_in_partitions(cursor):
            items, cursor = await run_async(self._client.ask, across(rows, cursor, _letters_of_tenants))
            return {"items": items, "cursor": cursor}
        page_size = limits.CONSOLE_PAGE_ITEMS + 1
        scan = Scan(self._table, prefix=rows.dead.start, cursor=cursor, page_size=page_size, headers=True)
        page = await scanned_page(self._client, scan, lambda key, value: listed_letter(rows, key, value), [])
        if isinstance(rows, TaskRows) and page["cursor"] is None:
            page["cursor"] = await run_async(self._client.ask, first_cursor(rows))
        return page

    async def change(self, queue: str, change: LetterChange) -> None:
        """Retry or discard a dead letter. Raises ConditionFailed unless it is still the one that the user has seen."""
        reference = bytes_of(change.name).decode(errors="replace")
        rows, job_id = await run_async(self._client.ask, locate(self._rows(bytes_of(queue)), reference))
        letter = await self._client.ask(get_header(rows.dead_key(job_id), table=self._table))
        if letter is not None and digest_of(first_bytes(letter.value)) == change.seen:
            row = rows.dead_key(job_id), letter.version, first_bytes(letter.value)
            action: Action = "requeue" if change.action == "retry" else "discard"
            if await run_async(self._client.ask, change_letter(rows, action, row, wall_ms())):
                return
        raise changed("was retried or discarded")

    async def activity(self, queue: str) -> Shown:
        """Return the fields of the Activity of a queue of tasks."""
        found = await run_async(self._client.ask, read_activity(self._task_rows(queue)))
        return found._replace(running=[job | job_names(job["id"]) for job in found.running])._asdict()

    async def job_page(
        self, queue: str, task: str | None, state: str | None, tenant: str | None, cursor: str | None
    ) -> Shown:
        """Return the next jobs of any queue. Only those of a queue of tasks have a `task` or a `tenant`."""
        rows = self._rows(bytes_of(queue))
        if isinstance(rows, TaskRows) or task is not None or tenant is not None:
            return await self.jobs(queue, task, state, tenant).page(cursor)
        return await run_async(self._client.ask, plain_page(rows, state, cursor))

    def jobs(self, queue: str, task: str | None, state: str | None, tenant: str | None) -> Jobs:
        """Open the jobs of a queue of tasks."""
        return Jobs(self._client, self._task_rows(queue), task, state, tenant)

    async def row_of_app(self, name: str) -> Shown | None:
        """Return a row of the app's queues as `Rows.item` does. Of the `body` of a job, it has only the job's value."""
        key = bytes_of(name)
        partition = apps.partition_of(key)
        prefix = apps.queues_prefix(partition or self._app)
        if not key.startswith(prefix) or apps.app_of(key) != self._app:
            raise InvalidRequest(f"this is no row of a queue of the app {self._app}")
        rows = self._rows(name_of(key).removeprefix(prefix), partition)
        item = await Rows(self._client, self._table).item(name, None, "", None)
        if item is not None and key.startswith(rows.body_key("")):
            item["value"] = text_of(rows.data_in(bytes_of(str(item["value"]))))
        return item

    def _rows(self, queue: bytes, partition: str = "") -> QueueRows:
        return rows_of(self._table, queue.decode(errors="replace"), self._app, partition)

    def _task_rows(self, queue: str) -> TaskRows:
        rows = self._rows(bytes_of(queue))
        if not isinstance(rows, TaskRows):
            raise InvalidRequest(f"queue {rows.name} is no queue of the tasks of an app")
        return rows

    async def _counted(self, name: str) -> Shown:
        """Return a queue's name and its numbers of ready, delayed, claimed and dead jobs, as `Queue.counts` has them.

        `at_least` names the counts that have stopped at the console's limit.
        A queue of tasks also has `is_paused`, and the number of its `held` jobs.
        """
        rows = rows_of(self._table, name, app=self._app)
        counts, at_least, _, held = await run_async(self._client.ask, count_jobs(rows, limits.CONSOLE_COUNTED_JOBS_MAX))
        shown: Shown = {"queue": line_of(name.encode()), **counts._asdict(), "at_least": at_least}
        if isinstance(rows, TaskRows):
            shown["is_paused"] = await run_async(self._client.ask, is_paused(rows))
            shown["held"] = held
        return shown


def _letters_of_tenants(part: TaskRows, cursor: str | None) -> Steps[tuple[list[Shown], str | None]]:
    found, cursor = yield from find_records(part, None, ["dead"], cursor, limits.CONSOLE_PAGE_ITEMS)
    return [listed_letter(part, one.row[0], one.row[2]) for one in found], cursor
