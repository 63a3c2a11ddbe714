"""All jobs of one tenant: deletes them after a drop, copies them for a restore, releases them, and counts them."""

import re
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from zkv.core.apps.queues.held_job import dead_letter
from zkv.core.apps.queues.rows import Record, Span, name_of
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import FRONT, TaskRows
from zkv.core.apps.tasks.follow_ups import next_record
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.apps.tasks.moved_tasks import mark_queue
from zkv.core.apps.tasks.pauses import open_to_tenants
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import Scan, ScanPage, start_at
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import apps, queues, tasks, tenants
from zkv.core.shard.atomic_batch import AtomicOperation, PutWithTtl
from zkv.core.shard.commands import Delete, Put
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import ConditionFailed

# In these kinds of rows, the ID of the tenant follows the kind.
_RECORDS: Final = (queues.HELD, queues.READY, tasks.SUBQUEUES, queues.DEAD)
_COPIED: Final = (queues.BODY, tasks.CANCEL, tasks.CANCELLED, tasks.VALUE)
_DERIVED: Final = (tasks.COUNT, tasks.CRON_JOB, tasks.WAKEUP, tasks.WHEN, tasks.WINDOW)
_TENANT: Final = rb"([0-9a-f]{%d})" % tenants.ID_DIGITS
_OWNER: Final = re.compile(  # the other keys end with an ID or a SUBQUEUE
    rb"(?:%b)%b|(?:%b|%b).*%b[0-9a-f]{%d}\Z"
    % (b"|".join(_RECORDS + _COPIED + _DERIVED), _TENANT, queues.TIMED, tasks.DATES, _TENANT, tasks.SUBQUEUE_DIGITS),
    re.DOTALL,
)
_COPIED_PLACE: Final = FRONT + b"~"  # behind the jobs that return to the front, and before all new ones
_PAGE_ROWS: Final = 400  # a dated job needs two deletions
_COPIES_AT_A_TIME: Final = 100


def owner_of(key: bytes) -> str:
    """The ID of the tenant that has this row of a partition's queues, or "" if it belongs to none."""
    found = _OWNER.match(key, len(queues.prefix_of(key))) if apps.kind_of(key) == apps.QUEUE else None
    return "" if found is None else (found[1] or found[2]).decode()


def has_ttl(key: bytes) -> bool:
    """Whether a copy of this row of a queue needs its TTL. Above all, the result of a job keeps its id in use."""
    return key.startswith((tasks.VALUE, tasks.CANCELLED, tasks.WINDOW), len(queues.prefix_of(key)))


def delete_jobs(partition: str, tenant_id: str) -> Steps[int]:
    """Delete the queue rows of a dropped tenant in batches, and return their number. It can be repeated.

    Workers claim no further job of the tenant, but can still move a job's record, as from `held/` to `timed/`. Each
    pass therefore reads the sections in the order in which records move, so that a moving record cannot escape it. The
    passes end when one finds no record. A running job whose record is gone can store no ending.
    """
    deleted = 0
    for rows in (yield from _queues_in(partition)):
        has_jobs = False
        for kind in queues.BODY, tasks.CANCEL:  # each record has one of these rows
            has_jobs |= bool((yield from _page(_span(rows, kind, tenant_id), 1)).rows)
        held, *later = [_span(rows, kind, tenant_id) for kind in _RECORDS]
        while has_jobs:
            found = yield from _delete(rows, [held, rows.timed, *later], tenant_id)
            deleted, has_jobs = deleted + found, bool(found)
        deleted += yield from _delete(rows, [_span(rows, kind, tenant_id) for kind in _DERIVED + _COPIED], tenant_id)
    return deleted


def _delete(rows: TaskRows, spans: Sequence[Span], tenant_id: str) -> Steps[int]:
    """Require the versions, because a restore of the whole table can bring the rows back before a batch arrives."""
    deleted = 0
    for span in spans:
        start: bytes | None = span.start
        while start is not None:
            page = yield from _page(Span(start, span.end), _PAGE_ROWS)
            own = [Delete(key, version) for key, version, _ in page.rows if owner_of(key) == tenant_id]
            undated = [deletion for one in own for deletion in rows.undate(one.key)]
            if not own or (yield rows.batch(*own, *undated)) is not None:
                start, deleted = page.position, deleted + len(own)
    return deleted


def write_copies(
    app: str,
    name: str,
    tenant_id: str,
    saved: Sequence[tuple[bytes, bytes, int]],
    around: Surroundings,
    saved_ms: int = 0,
) -> Steps[None]:
    """Store the saved rows of any tenant's jobs for this one. Each has its key, its value, and its TTL in ms or 0.

    The rows can come in any order and in several calls, but each only once. A running job becomes ready, and a delay
    becomes a date. A result without its TTL is left out. Workers pass over the jobs until the tenant row has this ID.
    `saved_ms` is the time of day of the backup, from which the windows of rates run on.
    """
    by_queue: dict[str, list[tuple[bytes, bytes, int]]] = {}
    for row in saved:
        by_queue.setdefault(_queue_of(row[0]), []).append(row)
    for queue, of_queue in by_queue.items():
        yield from open_to_tenants(TaskRows(app, queue))
        rows = TaskRows(app, queue, tenants.partition_of(app, name))
        finished = [key for key, _, _ in of_queue if key.startswith(tasks.VALUE, len(queues.prefix_of(key)))]
        for tag in sorted({key[-tasks.TAG_DIGITS :].decode() for key in finished}):
            yield from mark_queue(rows, tag)
        times_ms = (yield from rows.now_ms()), around.wall_ms()
        copy = partial(_copy, rows, name, tenant_id, (*times_ms, saved_ms))
        batches = [rows.batch(*writes) for row in of_queue if (writes := copy(*row))]
        for first in range(0, len(batches), _COPIES_AT_A_TIME):
            yield from concurrently([*map(result_of, batches[first : first + _COPIES_AT_A_TIME])])


def _copy(
    rows: TaskRows, name: str, tenant_id: str, times_ms: tuple[int, int, int], key: bytes, value: bytes, ttl_ms: int
) -> Sequence[AtomicOperation]:
    rest = key[len(queues.prefix_of(key)) :]
    kind, _, own = rest.partition(queues.DELIMITER)
    kind += queues.DELIMITER
    if kind in (tasks.VALUE, tasks.CANCELLED) and not ttl_ms:
        return []
    queue_ms, wall_ms, saved_ms = times_ms
    if kind == tasks.WINDOW:
        new_key = rows.key(kind, tenant_id) + own[tenants.ID_DIGITS :]
        return _window_copy(new_key, rows.decode(key, value, tasks.Window), ttl_ms, max(wall_ms - saved_ms, 0))
    if kind in (*_COPIED, tasks.CRON_JOB):
        key = rows.key(kind, tenant_id) + own[tenants.ID_DIGITS :]
        value = tenant_id.encode() + value[tenants.ID_DIGITS :] if kind == tasks.CRON_JOB else ops.value_bytes(value)
        return [PutWithTtl(key, value, ttl_ms) if ttl_ms else Put(key, value)]
    if kind not in (*_RECORDS, queues.TIMED) or not value:  # an empty row of TIMED is the timer of a rate
        return []
    old = rows.record((key, 0, value))
    if has_follow_up := old.follow_up is not None:
        old = next_record(old, wall_ms)
    subqueue = old.subqueue and tenant_id + tasks.without_tenant(old.subqueue)
    record = replace(old, id=tenant_id + tasks.without_tenant(old.id), subqueue=subqueue, tenant=name)
    if kind == queues.DEAD:  # longer names leave less room for the traceback
        return [dead_letter(rows, record, record.note, record.time_ms, record.traceback)]
    if has_follow_up:
        return _dated_copy(rows, record, rows.timed_key(0, old.id), queue_ms, wall_ms)
    if kind == queues.HELD:
        return rows.to_front(replace(record.uncharged(), worker="", time_ms=0, is_counted=False))
    if kind == queues.TIMED:
        return _dated_copy(rows, record, rows.whole.start + rest, queue_ms, wall_ms)
    place = own.partition(queues.DELIMITER)[2]
    return [Put(rows.line_of(record) + _COPIED_PLACE + place, record.encode()), *rows.wakeup(subqueue)]


def _window_copy(key: bytes, window: tasks.Window, ttl_ms: int, age_ms: int) -> Sequence[AtomicOperation]:
    """The times of `earlier` are those of another clock, so these starts count as if they were the last ones."""
    left_ms = (ttl_ms or window.period_ms) - age_ms
    whole = tasks.Window(window.period_ms, window.last + sum([jobs for _, jobs in window.earlier]), [])
    return [PutWithTtl(key, msgspec.msgpack.encode(whole), left_ms)] if left_ms > 0 else []


def _dated_copy(rows: TaskRows, record: Record, key: bytes, queue_ms: int, wall_ms: int) -> Sequence[AtomicOperation]:
    """The old `key` orders the jobs of the same date. Only a task with a concurrency of 1 counts a delayed job."""
    date_ms = rows.date_ms(key) or record.ready_ms or 0
    order = (rows.dated(key)[tasks.DATE_BYTES :] or key.removeprefix(rows.timed.start))[: -len(record.id)]
    writes = rows.to_date(record, tasks.dated(date_ms, 0, order, record.id), queue_ms, date_ms - wall_ms)
    return [*writes, *([Put(rows.key(tasks.COUNT, record.subqueue), b"1")] if record.is_counted else [])]


def release_jobs(tenant: Tenant, known: KnownTenants) -> Steps[bool]:
    """Let workers start the jobs of a tenant that holds them. Return False if it does not. Raises NoSuchTenant."""
    while True:
        record, check, _ = yield from tenant.read(known)
        with suppress(ConditionFailed):
            if record.holds_jobs:
                value = tenants.encode_record(replace(record, holds_jobs=False, is_copy=False))
                yield ops.put(tenant.key, value, table=apps.TABLE, if_version=check.version)
            yield from wake_workers(tenant.partition)  # also after an earlier call that has failed here
            return record.holds_jobs


def wake_workers(partition: str) -> Steps[None]:
    """Let idle workers read the rows of the tenants whose jobs they pass over. Otherwise they do that each minute."""
    for rows in (yield from _queues_in(partition)):
        yield rows.batch(Put(rows.key(tasks.RELEASED, ""), b""))


def waiting_jobs(partition: str, most: int = 1_000, tenant_ids: Sequence[str] = ("",)) -> Steps[dict[str, int]]:
    """Count the unfinished jobs and dead letters by the IDs of their tenants, up to `most` for each. "" is any ID."""
    counts = Counter[str]()

    def count(rows: TaskRows, tenant_id: str) -> Steps[None]:
        start, end = _span(rows, queues.BODY, tenant_id)
        while start < end:
            page = yield from _page(Span(start, end), most)
            ids = [tasks.tenant_in(key.removeprefix(rows.body_key("")).decode()) for key, _, _ in page.rows]
            counts.update(ids)
            start = page.position or end
            if ids and counts[ids[-1]] >= most:
                start = max(start, _span(rows, queues.BODY, ids[-1]).end)

    for rows in (yield from _queues_in(partition)):
        yield from concurrently([count(rows, tenant_id) for tenant_id in tenant_ids])
    return {tenant_id: min(count, most) for tenant_id, count in counts.items()}


def _queues_in(partition: str) -> Steps[list[TaskRows]]:
    return [TaskRows(apps.app_in(partition), queue, partition) for queue in (yield from stored_queues(partition))]


def _queue_of(key: bytes) -> str:
    return name_of(key).partition(tasks.QUEUE_PREFIX.encode())[2].decode()


def _span(rows: TaskRows, kind: bytes, tenant_id: str) -> Span:
    return Span(rows.key(kind, tenant_id), after_prefix(rows.key(kind, tenant_id)))


def _page(span: Span, rows_max: int) -> Steps[ScanPage]:
    """Read the first keys of a span: at least one, unless it is empty. It loads no large value."""
    scan = Scan(apps.TABLE, start=start_at(span.start), end=span.end, page_size=rows_max, headers=True)
    while True:
        request = scan.next_request()
        assert request is not None
        scan.add_page(page := (yield from result_of(request)))
        if page.rows or page.position is None:
            return page
