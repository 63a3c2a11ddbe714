"""Lists the jobs of a plain queue for the console. It writes nothing, so the right to read is enough."""

from typing import Final

from zkv.core.apps.queues.rows import QueueRows, Span
from zkv.core.apps.tasks.listing import decode_cursor
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.large_values.reads import get_header
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats.queues import LEASE, PLAIN_PAUSE
from zkv.errors import CodecError, InvalidRequest
from zkv.gateway.dashboard.dead_letters import listed_letter
from zkv.gateway.dashboard.jobs import PAGE_JOBS
from zkv.gateway.dashboard.sources import Shown
from zkv.gateway.dashboard.texts import line_of, preview_of
from zkv.gateway.redis.model.tables import first_bytes

STATES: Final = ("ready", "delayed", "claimed", "dead")


def plain_page(rows: QueueRows, state: str | None, cursor: str | None) -> Steps[Shown]:
    """Return the next jobs in `state`, or in any, and the `cursor` for further ones. Such a page can be empty.

    The states are those of `Queue.counts`: a job is ready again when its delay or its lease has ended.
    """
    if state not in (None, *STATES):
        raise InvalidRequest(f"state must be one of {', '.join(STATES)}, not {state!r}")
    later = rows.timed_key((yield from rows.read_now_ms()) + 1)
    sections = [
        (rows.held, ("claimed", "ready")),
        (rows.ready, ("ready",)),
        (Span(rows.timed.start, later), ("ready",)),
        (Span(later, rows.timed.end), ("delayed",)),
        (rows.dead, ("dead",)),
    ]
    first, position = decode_cursor(cursor)
    for place, (span, possible) in enumerate(sections[first:], first):
        start = max(span.start, position if place == first else b"")
        if start >= span.end or state not in (None, *possible):
            continue
        front = yield from rows.front(Span(start, span.end), PAGE_JOBS)
        records = [row for row in front.rows if not (span == rows.held and row[0].endswith((LEASE, PLAIN_PAUSE)))]
        jobs = yield from concurrently([_listed(rows, row, possible[0]) for row in records])
        if front.rows:
            items = [job for job in jobs if state in (None, job["state"])]
            return {"items": items, "cursor": f"{place}-{front.rows[-1][0].hex()}00"}
    return {"items": [], "cursor": None}


def _listed(rows: QueueRows, row: ScanRow, state: str) -> Steps[Shown]:
    """A row that is no record of a job gets an entry too, because the counts include it."""
    key, _, value = row
    if state == "claimed" and (yield from result_of(get_header(key + LEASE, table=rows.table))) is None:
        state = "ready"
    try:
        record = rows.record(row)
    except CodecError:
        name = line_of(key)
        return {"name": name, "id": name, "state": state, "error": "This row is no record of a job.", "body": name}
    name, body_key = line_of(record.id.encode()), rows.body_key(record.id)
    body = yield from result_of(get_header(body_key, table=rows.table))
    job: Shown = {"state": state, "preview": None if body is None else preview_of(first_bytes(body.value))}
    if state == "dead":
        return job | listed_letter(rows, key, value)
    due_at = None if state == "claimed" or record.ready_ms is None else record.ready_ms / 1_000
    names = {"name": name, "id": name, "body": line_of(body_key)}
    return {**job, **names, "attempts": record.attempts, "due_at": due_at, "error": ""}
