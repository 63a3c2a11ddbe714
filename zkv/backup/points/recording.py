"""Takes the next point of a continuous backup, and writes its segment. The caller provides time, names and files."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, suppress
from typing import BinaryIO, Final, NamedTuple

from zkv.backup.format import ArchivedRow, ArchivedTable, ArchiveWriter, Header
from zkv.backup.names import backup_name
from zkv.backup.points.segment import Point, begin_segment, deleted_row
from zkv.backup.points.timeline import NO_PARENT, PointName
from zkv.backup.saving import archived_row, read_parts
from zkv.backup.tables import archived_table
from zkv.core.client import admin
from zkv.core.client.steps import Steps, Together, result_of
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import (
    CloseRequest,
    EntryPage,
    PointRequest,
    SnapshotEntry,
    SnapshotRequest,
    TableReader,
)
from zkv.core.shard.descriptor import ShardState
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shardmap.messages import finished_in
from zkv.core.staged_names import staged
from zkv.errors import NoSuchTable, TooLarge, Unavailable, ZkvError

_SHARDS_AT_A_TIME: Final = 16  # each with a page of up to 1 MiB
_WHOLE_AT_A_TIME: Final = 4  # so that shards are released early, and a restore finds few sorted runs
_PIECE_ROWS: Final = 1_000
_PIECE_BYTES: Final = 1024 * 1024


class Recorder(NamedTuple):
    """The settings of `record_point`, and the functions through which it reaches the outside.

    `every_ms` is the planned time between two points, and `keep_ms` is how long the shards keep their changes. `now_ms`
    returns the time since 1970, and `new_id` 16 random hexadecimal digits. `writing` creates a file, like
    `Location.writing`. `header` adds the users and the quotas to a header. `save_full` saves a snapshot as the full
    backup of that name, which can then have parts. Without it, a full backup is one file.
    """

    every_ms: int
    keep_ms: int
    now_ms: Callable[[], int]
    new_id: Callable[[], str]
    writing: Callable[[str], AbstractContextManager[BinaryIO]]
    header: Callable[[Header], Header]
    save_full: Callable[[str, Header, OpenSnapshot], object] | None = None


def record_point(recorder: Recorder, previous: Point | None) -> Steps[Point]:
    """Take a snapshot, save its changes since `previous` as a segment, and return the new point.

    The point begins a new full backup instead if `previous` is None, is of another cluster, or is so old that the
    shards no longer keep the changes since then. It also does if the changes are too large for one file. Raises
    ZkvError or OSError.
    """
    cluster = (yield from result_of(admin.shard_map())).cluster
    if previous and (previous.cluster != cluster or recorder.now_ms() - previous.name.time_ms > previous.keep_ms):
        previous = None
    snapshot = yield from result_of(PointRequest(dict(previous.tables) if previous else {}, recorder.keep_ms))
    try:
        time_ms = max(recorder.now_ms(), previous.name.time_ms if previous else 0) + 1  # also if the clock goes back
        yield from _check_tables(snapshot)
        point = _point(recorder, previous, snapshot, cluster, time_ms)
        yield from _write(recorder, point, snapshot)
    except (ZkvError, OSError) as error:
        yield CloseRequest(snapshot.number)
        if previous and isinstance(error, TooLarge):
            return (yield from record_point(recorder, None))
        raise
    yield CloseRequest(snapshot.number)
    return point


def _check_tables(snapshot: OpenSnapshot) -> Steps[None]:
    """Raise Unavailable if the snapshot lacks a table because the client's shard map was outdated.

    Such a snapshot could have only a part of a transaction that wrote to the missing table.
    """
    with suppress(NoSuchTable):
        yield SnapshotRequest([""])  # fails only after the map was read again
    shard_map = yield from result_of(admin.shard_map())
    dropping = {info.table for info in shard_map.shards if info.state is ShardState.DROPPING}
    for info in shard_map.tables:
        if info.table not in snapshot.positions and info.table not in dropping and not staged(info.name):
            raise Unavailable(f"table {info.name!r} was created meanwhile")


def _point(recorder: Recorder, previous: Point | None, snapshot: OpenSnapshot, cluster: int, time_ms: int) -> Point:
    own = recorder.new_id()
    base = previous.name.base if previous else backup_name(time_ms // 1_000, writer=own[:8])
    name = PointName(time_ms, base, own, previous.name.id if previous else NO_PARENT, recorder.every_ms)
    tables = tuple([(info.table, snapshot.positions[info.table]) for info, _ in snapshot.tables.values()])
    return Point(name, cluster, previous.base_ms if previous else time_ms, recorder.keep_ms, tables)


def _write(recorder: Recorder, point: Point, snapshot: OpenSnapshot) -> Steps[None]:
    tables: tuple[ArchivedTable, ...] = tuple([archived_table(*one) for one in snapshot.tables.values()])
    finished = finished_in((yield from result_of(admin.shard_map())))
    header = recorder.header(Header(point.name.time_ms // 1_000, snapshot.newest, tables, finished=finished))
    if point.name.parent != NO_PARENT:
        with recorder.writing(point.name.file) as file:
            yield from _write_rows(point, snapshot, begin_segment(file, point, header))
        return
    if recorder.save_full is not None:
        recorder.save_full(point.name.base, header, snapshot)
    else:
        with recorder.writing(point.name.base) as file:
            yield from _write_rows(point, snapshot, ArchiveWriter(file, header))
    with recorder.writing(point.name.file) as file:
        begin_segment(file, point, header).close()


def _write_rows(point: Point, snapshot: OpenSnapshot, writer: ArchiveWriter) -> Steps[None]:
    shards = [
        _Shard(place, name, TableReader(snapshot, name, number, headers=True), None if one.is_whole else {})
        for place, (name, (_, positions)) in enumerate(zip(snapshot.tables, point.tables, strict=True))
        for number, one in enumerate(positions)
    ]
    while shards:
        some, shards = shards[:_SHARDS_AT_A_TIME], shards[_SHARDS_AT_A_TIME:]
        yield from _copy(some, writer)
    writer.close()


class _Shard(NamedTuple):
    """The state of reading one shard for a point. `place` is the index of its table in the header.

    `changed` collects the last change of each key. It is None if the shard sends all its rows, since each key then
    comes only once.
    """

    place: int
    table: str
    reader: TableReader
    changed: dict[bytes, SnapshotEntry] | None


def _copy(shards: Sequence[_Shard], writer: ArchiveWriter) -> Steps[None]:
    """Read these shards, and write their rows to the backup.

    The first pages of all shards are requested together. After that, only one shard at a time continues to send
    changes, because they are collected in memory.
    """
    asked = shards
    while asked:
        pages = yield Together([request for shard in asked if (request := shard.reader.next_request()) is not None])
        for shard, page in zip(asked, pages, strict=True):
            if isinstance(page, ZkvError):
                raise page
            yield from _add_page(shard, page, writer)
        shards = [shard for shard in shards if shard.reader.next_request() is not None]
        asked = [one for one in shards if one.changed is None][:_WHOLE_AT_A_TIME]
        asked += [one for one in shards if one.changed is not None][:1]


def _add_page(shard: _Shard, page: EntryPage, writer: ArchiveWriter) -> Steps[None]:
    """Write a page of rows at once. Collect a page of changes instead, and write the changes after the last page.

    Only the last change of each key is written, because the shard keeps the pieces of a large value only for that
    change.
    """
    shard.reader.add_page(page)
    if shard.changed is None:
        yield from _add_entries(shard, page.entries, writer)
        return
    shard.changed.update({entry.key: entry for entry in page.entries})
    if not page.more:
        yield from _add_entries(shard, shard.changed.values(), writer)
        shard.changed.clear()


def _add_entries(shard: _Shard, entries: Iterable[SnapshotEntry], writer: ArchiveWriter) -> Steps[None]:
    rows: list[ArchivedRow] = []
    size = 0
    for entry in entries:
        value: StoredValue = entry.value
        if isinstance(value, LargeValue):
            yield from read_parts(shard.place, shard.table, archived_row(entry, b""), value, writer.write_part)
            continue
        rows.append(deleted_row(entry.key) if entry.ttl_s == 0 else archived_row(entry, entry.value))
        size += len(entry.key) + len(entry.value)
        if len(rows) == _PIECE_ROWS or size >= _PIECE_BYTES:
            writer.write(shard.place, tuple(rows))
            rows, size = [], 0
    if rows:
        writer.write(shard.place, tuple(rows))
