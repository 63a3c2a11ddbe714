"""Finds the work queues of a table or app and counts their jobs, for the console, the metrics and `zkv queues`.

The cluster keeps no list of queues, so a queue is recognized by its rows, which `zkv.core.formats.queues`
describes. Unlike `Queue.counts`, these operations never write, and read a bounded number of rows for each queue.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec.structs import replace

from zkv.core.apps.queues.queue import QueueCounts, counts_of
from zkv.core.apps.queues.rows import QueueRows, Record, Span, name_of
from zkv.core.apps.queues.task_rows import TaskRows, rows_of
from zkv.core.apps.tasks.holds import is_held
from zkv.core.apps.tasks.listing import holding_tenants, present_tenants, tenants_of
from zkv.core.apps.tasks.of_tenants.whole_queue import parts_of
from zkv.core.apps.tasks.pauses import is_paused
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.large_values.reads import get_header, read_range
from zkv.core.client.scan import Scan, ScanPage, ScanRow, encode_cursor
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import apps, tenants
from zkv.core.formats.queues import BODY, DELIMITER, LEASE, OF_QUEUE, OF_QUEUE_IF_EMPTY, prefix_of
from zkv.core.formats.tasks import CANCEL, NONCE_BYTES, tenant_in
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import CodecError, InvalidRequest, ValueReplaced
from zkv.limits import QUEUE_NAME_CHARACTERS_MAX

_ROWS_PER_READ: Final = 100  # in the search for the next queue, or for the oldest job
_COUNTED_MAX: Final = 1_000  # rows of each state, for a QueueStatus
_TENANT_PAGES: Final = 4  # for the estimate of one partition
_STATES: Final = (*QueueCounts._fields, "held")
_ID: Final = re.compile(rb"[0-9a-f]{1,12}")  # its first digits; they also bound an estimate


class Counted(NamedTuple):
    """The jobs of a queue. `at_least` names the counts that have stopped at a limit.

    `ready_ms` is the earliest time of day from which one of the first jobs is ready, if any of them has such a time.
    The due jobs of tenants and apps that hold their jobs are `held`, and count for neither `counts` nor `ready_ms`.
    """

    counts: QueueCounts
    at_least: list[str]
    ready_ms: int | None
    held: int


class QueueStatus(NamedTuple):
    """A queue's `length`, which is all jobs but the dead and held ones, and how long its oldest ready job has waited.

    `oldest_s` is 0 without a ready job, and None if it is unknown. `at_least` and `held` are as in Counted.
    """

    name: str
    length: int
    is_estimated: bool
    oldest_s: float | None
    counts: QueueCounts
    at_least: list[str]
    app: str = ""
    is_paused: bool = False
    held: int = 0
    is_held: bool = False  # the app holds all its jobs


class _FirstRows(NamedTuple):
    rows: list[ScanRow]
    is_cut: bool


class _HeldJobs:
    """Counts the due jobs of the `tenants` of a partition that hold their jobs, and takes them out of what is read."""

    def __init__(self, rows: QueueRows, most: int) -> None:
        self._rows = rows
        self._most = most
        self.tenants: set[str] = set()
        self.count = 0
        self.is_cut = False

    def others(self, found: list[ScanRow]) -> Steps[list[ScanRow]]:
        """Return the records of the other tenants."""
        if not self._rows.partition:
            return found
        records = {}
        for row in found:
            with suppress(CodecError):  # a row of another program, or the timer of a rate
                records[row[0]] = self._rows.record(row)
        self.tenants |= holding_tenants((yield from present_tenants(self._rows, tenants_of(records.values()))))
        held = {key for key, record in records.items() if tenant_in(record.id) in self.tenants}
        self.count += len(held)
        return [row for row in found if row[0] not in held]

    def first_others(self, section: Span) -> Steps[_FirstRows]:
        """Read the first records of the other tenants, in a section whose keys continue with the ID of a tenant."""
        start, others = section.start, list[ScanRow]()
        while True:
            found = yield from _first_rows(self._rows.table, Span(start, section.end), self._most - len(others))
            others += yield from self.others(found.rows)
            if not found.is_cut or not found.rows or others[-1:] == found.rows[-1:]:
                return _FirstRows(others, found.is_cut)
            self.is_cut, start = True, after_prefix(found.rows[-1][0][: len(section.start) + tenants.ID_DIGITS])

    def without_cancelled(self, rows: TaskRows, cancels: list[ScanRow]) -> int:
        """Stop counting the held jobs that these rows cancel, and return the number of the other rows."""
        own = sum([key.startswith(tuple(rows.key(CANCEL, one) for one in self.tenants)) for key, _, _ in cancels])
        self.count = max(self.count - own, 0)
        return len(cancels) - own


def find_queues(table: str, cursor: str | None, app: str = "") -> Steps[tuple[list[str], str | None]]:
    """Read once, and return the names of the next queues and the cursor for further ones, or None at the end.

    The cursor skips the remaining rows of the last key group, so a long queue costs no more to find than a short one.
    """
    page = yield from _first_page(
        Scan(table, prefix=_before_names(app), cursor=cursor, page_size=_ROWS_PER_READ, headers=True)
    )
    if page.partitioner != Partitioner.RANGE:
        raise InvalidRequest(f"table {table} is a hash table, and queues are rows of a range table")
    if not page.rows and OF_QUEUE.match(position := page.position or b""):  # among the tombstones of finished jobs
        return _valid_names([position], app), cursor_after(name_of(position))
    return _queue_names(page, app), _cursor_after_page(page)


def cursor_after(name: bytes, app: str = "") -> str:
    """The cursor at which `find_queues` continues after this queue."""
    return encode_cursor(_after_group(_before_names(app) + name), reverse=False)


def count_jobs(rows: QueueRows, most: int) -> Steps[Counted]:
    """Count a queue's jobs with those of its tenants, but only about `most` rows of each kind."""
    counted = _sum((yield from _count_parts((yield from parts_of(rows)), most)))
    return _all_held(counted) if isinstance(rows, TaskRows) and (yield from is_held(rows)) else counted


def _all_held(counted: Counted) -> Counted:
    at_least = list(dict.fromkeys(["held" if state == "ready" else state for state in counted.at_least]))
    return Counted(counted.counts._replace(ready=0), at_least, None, counted.held + counted.counts.ready)


def _count_parts(parts: Sequence[QueueRows], most: int) -> Steps[list[Counted]]:
    """The parts share the limit. If only a few reach their share, those are counted again with a larger one."""
    share = max(most // len(parts), 1)
    found = yield from concurrently([_count_part(part, share) for part in parts])
    cut = [place for place, counted in enumerate(found) if counted.at_least]
    if cut and 2 * len(cut) <= len(parts):
        again = yield from concurrently([_count_part(parts[place], max(most // len(cut), 1)) for place in cut])
        for place, counted in zip(cut, again, strict=True):
            found[place] = counted
    return found


def _sum(found: Sequence[Counted]) -> Counted:
    counts = QueueCounts(*map(sum, zip(*[one.counts for one in found], strict=True)))
    at_least = [state for state in _STATES if any(state in one.at_least for one in found)]
    ready_ms = min([one.ready_ms for one in found if one.ready_ms is not None], default=None)
    return Counted(counts, at_least, ready_ms, sum([one.held for one in found]))


def _count_part(rows: QueueRows, most: int) -> Steps[Counted]:
    """Count as `Queue.counts` does, but only `most` rows of each kind."""
    first_later = rows.timed_key((yield from rows.read_now_ms()) + 1)
    due = yield from _first_rows(rows.table, Span(rows.timed.start, first_later), most)
    later = yield from _first_rows(rows.table, Span(first_later, rows.timed.end), most)
    held = _HeldJobs(rows, most)
    ready = yield from held.first_others(rows.ready)
    claimed = yield from _first_rows(rows.table, rows.held, most)
    claimed = claimed._replace(rows=[row for row in claimed.rows if row[0] != rows.pause_key])
    dead = yield from _first_rows(rows.table, rows.dead, most)
    leased, cancelled = (yield from rows.leased(claimed.rows)), 0
    if isinstance(rows, TaskRows):
        subqueues = yield from held.first_others(rows.subqueues)
        cancels = yield from _first_rows(rows.table, rows.cancels, 2 * most)
        ready = _FirstRows(ready.rows + subqueues.rows, ready.is_cut or subqueues.is_cut)
        due, later = _only_jobs(rows, due), _only_jobs(rows, later)
        due = due._replace(rows=(yield from held.others(due.rows)))
        cancelled = held.without_cancelled(rows, cancels.rows)
    counts = counts_of(
        ready=len(ready.rows) - cancelled,
        timed=len(due.rows) + len(later.rows),
        due=len(due.rows),
        held=sum([not key.endswith(LEASE) for key, _, _ in claimed.rows]),
        leases=len(leased),
        dead=len(dead.rows),
    )
    are_cut = (ready.is_cut or due.is_cut or claimed.is_cut, later.is_cut, claimed.is_cut, dead.is_cut, held.is_cut)
    at_least = [state for state, is_cut in zip(_STATES, are_cut, strict=True) if is_cut]
    free = [row for row in claimed.rows if row[0].removesuffix(LEASE) not in leased]
    if isinstance(rows, TaskRows) and cancelled:
        oldest = yield from _first_uncancelled(rows, _oldest_first(rows, [*free, *ready.rows, *due.rows]))
    else:
        oldest = next(iter(_oldest_first(rows, [*free, *ready.rows, *due.rows[:1]])), None)
    return Counted(counts, at_least, None if oldest is None else oldest.ready_ms, held.count)


def read_status(table: str, name: str, wall_ms: int, app: str = "") -> Steps[QueueStatus]:
    """Return the status of a queue at this time of day. The length of a long queue is an estimate."""
    rows = rows_of(table, name, app)
    parts = yield from parts_of(rows)
    found = yield from _count_parts(parts, _COUNTED_MAX)
    if holds_all := isinstance(rows, TaskRows) and (yield from is_held(rows)):
        found = [*map(_all_held, found)]
    counts, at_least, ready_ms, held = _sum(found)
    length = sum((yield from concurrently([*map(_length, parts, found)])))
    is_estimated = any(state not in ("dead", "held") for state in at_least)
    has_unread_backlog = "ready" in at_least and "claimed" not in at_least  # all that were read can be cancelled
    oldest_s = None if counts.ready or has_unread_backlog else 0.0
    if ready_ms is not None:
        oldest_s = max(wall_ms - ready_ms, 0) / 1_000
    paused = yield from is_paused(rows)
    return QueueStatus(name, length, is_estimated, oldest_s, counts, at_least, app, paused, held, holds_all)


def _length(rows: QueueRows, counted: Counted) -> Steps[int]:
    """The bodies give the estimate. They include those of held jobs, so beside very many of these there is none."""
    length, dead = sum(counted.counts) - counted.counts.dead, counted.counts.dead
    if "held" in counted.at_least or all(state == "dead" for state in counted.at_least):
        return length
    estimate = _estimate_of_tenants if rows.partition else _estimate
    if "dead" in counted.at_least:
        dead = yield from estimate(rows.table, rows.dead.start)
    return max(length, (yield from estimate(rows.table, rows.body_key(""))) - dead - counted.held)


def dead_records(rows: QueueRows, after: str | None, tenant_id: str = "") -> Steps[list[Record]]:
    """Return the records of the next dead letters without their values, or none at the end. Raises CodecError.

    A partition gives those of the tenant with this ID, or else of all tenants that exist.
    """
    start, end = rows.dead_key(tenant_id), after_prefix(rows.dead_key(tenant_id))
    if after is not None:
        start = max(start, rows.dead_key(after) + b"\0")
    while start < end and (found := (yield from _first_rows(rows.table, Span(start, end), _ROWS_PER_READ)).rows):
        records = [
            replace(rows.record(row), id=row[0][len(rows.dead.start) :].decode(errors="replace")) for row in found
        ]
        if rows.partition:
            present = yield from present_tenants(rows, tenants_of(records))
            records = [record for record in records if tenant_in(record.id) in present]
        if records:
            return records
        start = found[-1][0] + b"\0"
    return []


def dead_record(rows: QueueRows, job_id: str) -> Steps[Record | None]:
    """Return the record of one dead letter, if there is one. Raises CodecError."""
    key = rows.dead_key(job_id)
    found = yield from _first_rows(rows.table, Span(key, key + b"\0"), 1)
    return rows.record(found.rows[0]) if found.rows else None


def read_value(rows: QueueRows, job_id: str, bytes_max: int | None) -> Steps[bytes | None]:
    """Read the value of a job, or only its first bytes. Returns None if the job does not exist any more."""
    key = rows.body_key(job_id)
    header = yield from result_of(get_header(key, table=rows.table))
    start = NONCE_BYTES if isinstance(rows, TaskRows) else 0
    end = None if bytes_max is None else start + bytes_max
    with suppress(ValueReplaced):
        return None if header is None else (yield from read_range(key, header.value, start, end, table=rows.table))
    return None


def _before_names(app: str) -> bytes:
    return apps.queues_prefix(app) if app else b""


def _estimate_of_tenants(table: str, prefix: bytes) -> Steps[int]:
    """Estimate the number of keys PREFIX + TENANT + ID from a few pages. Each ends in a tenant that is estimated."""
    total, start = 0, prefix
    for _ in range(_TENANT_PAGES):
        page = yield from _first_page(
            Scan(table, start=start, end=after_prefix(prefix), page_size=_ROWS_PER_READ, headers=True)
        )
        if page.position is None:
            return total + len(page.rows)
        last = page.position[: len(prefix) + tenants.ID_DIGITS]
        of_last = sum([key.startswith(last) for key, _, _ in page.rows])
        total += len(page.rows) - of_last + _whole(of_last, page.position, len(last))
        start = after_prefix(last)
    return _whole(total, start, len(prefix))


def _whole(count: int, position: bytes, digits_at: int) -> int:
    """Extend the `count` of the keys before a position, which has random digits, to all keys."""
    end = _ID.match(position, digits_at)
    return count if end is None else (count << 4 * len(end[0])) // (int(end[0], 16) + 1)


def _estimate(table: str, prefix: bytes) -> Steps[int]:
    """Estimate the number of keys PREFIX + ID from one page. Ids are random, so its end shows what part it is."""
    page = yield from _first_page(Scan(table, prefix=prefix, page_size=_COUNTED_MAX, headers=True))
    return _whole(len(page.rows), page.position or b"", len(prefix))


def _first_page(scan: Scan) -> Steps[ScanPage]:
    request = scan.next_request()
    assert request is not None
    return result_of(request)


def _first_rows(table: str, span: Span, most: int) -> Steps[_FirstRows]:
    """Read up to `most` rows. One further row tells whether there are more, and whether the last job has a lease."""
    scan = Scan(table, start=span.start, end=span.end, limit=most + 1, headers=True)
    found: list[ScanRow] = []
    while (request := scan.next_request()) is not None:
        page = yield from result_of(request)
        scan.add_page(page)
        found += page.rows
    is_cut = len(found) > most
    return _FirstRows(found[: most - 1 if is_cut and found[most][0].endswith(LEASE) else most], is_cut)


def _only_jobs(rows: QueueRows, timed: _FirstRows) -> _FirstRows:
    return _FirstRows([row for row in timed.rows if rows.has_job(row)], timed.is_cut)


def _oldest_first(rows: QueueRows, found: list[ScanRow]) -> list[Record]:
    """Return the records that have a `ready_ms`, sorted by it."""
    records = []
    for row in found:
        with suppress(CodecError):  # a row of another program
            records.append(rows.record(row))
    return sorted([one for one in records if one.ready_ms is not None], key=attrgetter("ready_ms"))


def _first_uncancelled(rows: TaskRows, records: list[Record]) -> Steps[Record | None]:
    """The record of a cancelled job can stay until a worker reaches it."""
    for start in range(0, len(records), _ROWS_PER_READ):
        by_key = {rows.cancel_key(one.id, one.nonce): one for one in records[start : start + _ROWS_PER_READ]}
        cancels = yield from result_of(ops.mget(list(by_key), table=rows.table))
        for key, record in by_key.items():
            if cancels[key] is None:
                return record
    return None


def _queue_names(page: ScanPage, app: str) -> list[str]:
    """Return the queues that have rows in the page. The table can also have other key groups."""
    keys = [
        key
        for key, _, value in page.rows
        if OF_QUEUE.fullmatch(key) or (value == b"" and OF_QUEUE_IF_EMPTY.fullmatch(key))
    ]
    return _valid_names(keys, app)


def _valid_names(keys: list[bytes], app: str) -> list[str]:
    found = [name_of(key).removeprefix(_before_names(app)) for key in keys]
    names = {name: name.decode(errors="replace") for name in found if name}
    return [text for name, text in names.items() if text.encode() == name and len(text) <= QUEUE_NAME_CHARACTERS_MAX]


def _after_group(name: bytes) -> bytes:
    return after_prefix(name + DELIMITER)


def _cursor_after_page(page: ScanPage) -> str | None:
    """Return the cursor at which the search continues after the page, or None at the end of the table.

    That is after the key group of the last row. If that row can precede bodies of jobs, it is at these bodies.
    """
    if page.position is None:
        return None
    last = page.rows[-1][0] if page.rows else b""
    start = b""
    if DELIMITER in last:
        bodies = prefix_of(last) + BODY
        start = bodies if last < bodies else _after_group(name_of(last))
    return encode_cursor(max(page.position, start), reverse=False)
