"""Reads one page of a scan from the rows of a shard."""

from collections.abc import Callable
from struct import Struct

from zkv import limits
from zkv.core.formats.queues import is_in_section
from zkv.core.formats.redis import REDIS_HEADER_BYTES, is_redis_key, is_same_redis_slot
from zkv.core.node.redis_key_reads import scan_past_pages, type_and_expiry
from zkv.core.shard.commands import Page, ScanGroup
from zkv.core.shard.expiry.visibility import ExpiryFilter
from zkv.core.shard.garbage_scan import ScanGarbage
from zkv.core.shard.job_scan import ScanJobs
from zkv.core.shard.key_layout import FLAGS_AT, LARGE_HEADER, ROW_HEADER_BYTES, SPACE_BYTES, KvReader
from zkv.core.shard.key_reads import ScanKeys
from zkv.core.shard.large_values.messages import StoredValue, decode_header
from zkv.core.shard.large_values.rows import USER_ENGINE_KEY_BYTES_MAX, pieces_around
from zkv.core.shard.large_values.scans import scan_past_pieces
from zkv.core.shard.queue_heads import QueueReader
from zkv.core.shard.state_machine import ShardStateMachine

_VERSION = Struct(">Q").unpack_from  # of a stored row


def read_page(
    machine: ShardStateMachine,
    stored_rows: KvReader,
    group: ScanGroup,
    expiry_filter: ExpiryFilter | None = None,
    is_late: Callable[[], bool] | None = None,
    *,
    ends_at_deleted: bool = False,
) -> Page:
    """Read one page of a scan, within the shard's range.

    The page ends at the request's limit of rows, or after the row that takes it above SCAN_PAGE_BYTES_MAX. For
    ScanKeys, it has only the metadata rows of Redis keys, cut after their type and expiry time.

    A shard with TTLs needs its `expiry_filter`. Expired rows are left out, but count toward the bytes of the page. A
    forward page also ends after many tombstones of expired rows. With `ends_at_deleted`, a page ends after many
    tombstones of any kind in both directions. It also ends when `is_late` returns True.
    """
    own = machine.descriptor
    start = max(own.start, group.start)
    end = min(filter(None, (own.end, group.end)), default=b"")
    user, prefix, limit = machine.user, group.prefix, group.limit
    rows: list[tuple[bytes, int, StoredValue]] = []
    bytes_read, last = 0, b""
    more, flags_show_ttls = False, expiry_filter is None or not expiry_filter.has_old_records
    tombstones = machine.rows.tombstones if ends_at_deleted else machine.rows.expired
    low = tombstones.slice_start(start, end) if group.reverse and ends_at_deleted else start
    stop = end if group.reverse else tombstones.slice_end(start, end)
    step = 0 if type(group) is ScanGarbage else limits.SCAN_STEP_BYTES  # each row of an index can need the disk
    step_end = min(step, limits.SCAN_PAGE_BYTES_MAX)
    only_keys, enough, value_end = False, limit, None
    if type(group) is ScanKeys:
        only_keys, enough, value_end = True, group.enough or limit, ROW_HEADER_BYTES + REDIS_HEADER_BYTES
    if is_in_section(start) and type(group) is not ScanGarbage and machine.is_stored():
        tag = group.task_tag if type(group) is ScanJobs else b""
        stored_rows = QueueReader(machine.rows.queues, stored_rows, learns=True, tag=tag)
    if only_keys and not group.reverse:
        scanned = scan_past_pages(stored_rows, machine.spaces, start, stop)
    else:
        scanned = scan_past_pieces(stored_rows, machine.spaces, low, stop, reverse=group.reverse)
    is_filtered = only_keys or bool(prefix)
    for key, stored in scanned:
        if len(rows) == limit or bytes_read > step_end:
            more = len(rows) == limit or bytes_read > limits.SCAN_PAGE_BYTES_MAX or (is_late is not None and is_late())
            if more:
                break
            step_end = min(bytes_read + step, limits.SCAN_PAGE_BYTES_MAX)
        last = key[SPACE_BYTES:]
        bytes_read += len(key) + len(stored)
        if len(key) > USER_ENGINE_KEY_BYTES_MAX:
            last = pieces_around(last)[0 if group.reverse else 1]
            continue
        user_key = user(last)
        if is_filtered:
            if not user_key.startswith(prefix) or (only_keys and not is_redis_key(user_key, b"")):
                continue
            if only_keys and len(rows) >= enough and not is_same_redis_slot(rows[-1][0], user_key):
                limit = len(rows) + 1
        if flags_show_ttls and not stored[FLAGS_AT]:  # the usual case, for speed
            rows.append((user_key, _VERSION(stored)[0], stored[ROW_HEADER_BYTES:value_end]))
        elif (row := stored if expiry_filter is None else expiry_filter.row(last, stored)) is not None:
            value: StoredValue = row[ROW_HEADER_BYTES:value_end]
            if row[FLAGS_AT] & LARGE_HEADER:
                value = decode_header(row[ROW_HEADER_BYTES:])
                bytes_read += 0 if only_keys else value.size  # a client may load all values of a page
            rows.append((user_key, _VERSION(row)[0], type_and_expiry(value) if only_keys else value))
    if (low, stop) != (start, end) and not more:
        return Page(group.id, tuple(rows), True, low if group.reverse else stop)
    resume = last if group.reverse or not last else last + b"\0"
    return Page(group.id, tuple(rows), more, resume)
