"""Answers the requests of the document store from memory, as one shard does."""

import random
from bisect import bisect_left, insort
from collections.abc import Callable, Generator, Iterator, Sequence
from types import SimpleNamespace
from typing import Any, TypeVar

from tests.documents.store.memory_times import MemoryTimes
from zkv.core.client.changefeeds.changefeed import (
    ChangeBatch,
    Changefeed,
    ChangePage,
    ChangesRequest,
    ChangeWindow,
    needed_keys,
)
from zkv.core.client.request import (
    PIECE,
    READ,
    SCAN,
    STAMPED,
    WAIT,
    WATCH,
    AdminRequest,
    CommitRequest,
    KeyRequest,
    NewUploadId,
    ReplyInfo,
    Request,
)
from zkv.core.client.scan import ScanPage, ScanWindow, bounds
from zkv.core.client.steps import Pause, TimeLimited, Together, Unawaited
from zkv.core.client.transactions.open_snapshot import OpenSnapshot, ShardPin
from zkv.core.client.transactions.reservation import ReleaseCall, ReserveCall
from zkv.core.client.transactions.snapshot_requests import (
    CloseRequest,
    DirectRequest,
    EntryPage,
    PageRequest,
    SnapshotEntry,
    SnapshotRequest,
)
from zkv.core.protocol.spreading import SpreadAnswer, SpreadRequest
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.atomic_batch import (
    ANY_VERSION,
    CheckRange,
    CheckVersion,
    EndUpload,
    ExtendTtl,
    PutLarge,
    PutPiece,
    PutWithTtl,
)
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.changefeed.selection import Selection
from zkv.core.shard.commands import ConditionError, Delete, Deleted, Failed, Increment, Incremented, Put, PutIf
from zkv.core.shard.key_layout import FLAGS_AT, pack_row
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.large_values.rows import with_flags
from zkv.core.shard.read_views.messages import PinnedPage
from zkv.core.shard.recent_deletions import RecentDeletions
from zkv.core.shardmap.messages import FinishedSnapshot, Partitioner
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.reading.transaction_scans import range_check
from zkv.errors import NoSuchTable, SnapshotGone, ZkvError

T = TypeVar("T")
REPLY = ReplyInfo(1, "memory")
NOT_APPLIED = Failed(ConditionError.NOT_APPLIED, 0)
PAGE_BYTES = 1024 * 1024
_CHANGES_MAX = 3  # of a page that is read without a changefeed


def _packed(version: int, value: StoredValue) -> bytes:
    content, flags = with_flags(value)
    row = pack_row(version, content)
    return row[:FLAGS_AT] + bytes([flags]) + row[FLAGS_AT + 1 :]


def _replied(rows: list[Any], passed_max: int) -> tuple[Any, ...]:
    """The rows of a reply. That to a tally has only a summary, with the newest version and the number of rows."""
    if not passed_max:
        return tuple(rows)
    return ((b"", max([row[1] for row in rows], default=0), len(rows).to_bytes(4, "big")),)


def _read_directly(entries: list[SnapshotEntry], request: DirectRequest) -> PinnedPage:
    info, wanted = request.pin.info, request.wanted
    rows = [(key, version, value) for key, value, version, _ in entries if info.start <= key < (info.end or b"\xff")]
    if isinstance(wanted, list):
        keys, others = set(wanted[: limits.PAGE_ROWS]), wanted[limits.PAGE_ROWS :]
        return PinnedPage(0, tuple(row for row in rows if row[0] in keys), others[0] if others else b"")
    rows = sorted((row for row in rows if wanted.start <= row[0] < wanted.end), reverse=wanted.reverse)
    if len(rows) <= wanted.limit:
        return PinnedPage(0, _replied(rows, wanted.most), b"")
    last = rows[wanted.limit - 1][0]
    return PinnedPage(0, _replied(rows[: wanted.limit], wanted.most), last if wanted.reverse else last + b"\0")


class MemoryStore:
    """One range table. `before` is called with each request, and can raise a ZkvError or do other requests."""

    def __init__(self) -> None:
        self.rows: dict[bytes, tuple[int, bytes]] = {}
        self.pieces: dict[tuple[bytes, int], list[bytes]] = {}  # by key and upload
        self.keeps_pieces = False  # of replaced rows; a changefeed sets it
        self.keys: list[bytes] = []  # sorted
        self.ttls: dict[bytes, int] = {}  # the times to live; none of them passes
        self.has_table = False
        self.finished = PROTOCOL_VERSION  # less during an upgrade
        self.version = 0
        self.requests = 0
        self.deletions = RecentDeletions(1, 0)
        self.gives_stamps = True  # a leader cannot always give one
        self.is_timed = True  # commits get times, as they do once all nodes speak protocol 8
        self.times = MemoryTimes()
        self.seen = self.times.seen
        self.writes: list[tuple[object, ...]] = []  # the operations of each atomic batch
        self.cuts: list[bytes] = []  # between the shards of changefeeds, which reply in any order
        self.random = random.Random(1)
        self.changes: list[tuple[bytes, int, bytes | None]] = []
        self.snapshots: dict[int, list[SnapshotEntry]] = {}  # the open ones
        self.reserved: dict[object, list[ReserveCall]] = {}  # by reservation; no write waits for them
        self.wait: Callable[[float], None] = lambda seconds: None  # a changefeed waits for changes, and there are none
        self.before: Callable[[Request[Any]], None] = lambda request: None

    def run(self, steps: Generator[Request[Any], Any, T]) -> T:
        """Answer all requests of an operation."""
        try:
            request = next(steps)
            while True:
                try:
                    result = self.ask(request)
                except ZkvError as error:
                    request = steps.throw(error)
                else:
                    request = steps.send(result)
        except StopIteration as end:
            return end.value

    def ask(self, request: Request[Any]) -> Any:
        """The result of one request. Raises ZkvError."""
        result = self.answer(request)
        if isinstance(result, ZkvError):
            raise result
        return result

    def answer(self, request: Request[Any]) -> Any:
        """The result or the ZkvError of one request."""
        self.requests += 1
        if isinstance(request, Together):
            assert not any(isinstance(one, Together) for one in request.requests)
            return [self.answer(one) for one in request.requests]
        if isinstance(request, Pause):
            return self.wait(request.pause_s)
        if isinstance(request, Unawaited):
            self.answer(request.request)
            return None
        if isinstance(request, TimeLimited):
            batch = self.answer(request.request)
            feed = request.request.feed if isinstance(batch, ChangeBatch) and not batch.changes else None
            if feed is not None and (not feed.until or feed.resolved < feed.until):
                self.wait(request.timeout_s)
            return batch
        self.before(request)
        if self.is_timed:
            self.times.advance()
        if isinstance(request, AdminRequest):
            return self.administer(request.command)
        if isinstance(request, ReserveCall | ReleaseCall):
            return self.reserve(request)
        if isinstance(request, NewUploadId):
            return self.requests
        if not self.has_table:
            raise NoSuchTable("there is no table documents")
        if isinstance(request, ChangesRequest):
            return self.read_changes(request.feed, is_start=request.is_start)
        if isinstance(request, SnapshotRequest | PageRequest | DirectRequest | CloseRequest):
            return self.snapshot(request)
        return self.on_rows(request)

    def reserve(self, request: ReserveCall | ReleaseCall) -> Any:
        """Give or end a reservation."""
        if isinstance(request, ReleaseCall):
            self.reserved.pop(request.holding, None)
            return None
        request.holding.shards[1] = None
        self.reserved.setdefault(request.holding, []).append(request)
        if request.replies is None:
            return {}
        rows = {key: self.rows.get(key) for _, key in (*request.unreserved, *request.read)}
        rows = {key: row for key, row in rows.items() if row is None or isinstance(row[1], bytes)}
        if rows:
            stamp = self.stamped(self.deletions.last_of(key for key in rows if rows[key] is None)).stamp
            request.replies.add_rows([row and _packed(*row) for row in rows.values()], stamp)
        return {(TABLE, key): (None, 0) if row is None else row[::-1] for key, row in rows.items()}

    def stamped(self, absent_since: int) -> ReplyInfo:
        """The details of the reply to a read of a transaction."""
        return REPLY._replace(stamp=self.deletions.stamp(self.version, absent_since)) if self.gives_stamps else REPLY

    def is_reserved(self, key: bytes, *, to_write: bool = False) -> bool:
        """Whether a leader would delay a write of the key; with `to_write`, also another reservation of it."""
        calls = [call for own in self.reserved.values() for call in own]
        if any((TABLE, key) in call.written for call in calls):
            return True
        is_in_range = any(start <= key < end for call in calls for _, start, end in call.ranges)
        return not to_write and (is_in_range or any((TABLE, key) in call.read for call in calls))

    def administer(self, command: object) -> Any:
        """The coordinator's answer."""
        if isinstance(command, SpreadRequest):
            return SpreadAnswer(0, True)
        if command is None:
            tables = (SimpleNamespace(table=1, name=TABLE),)
            return FinishedSnapshot(1, 1, 1, (), (), tables, (), (), finished=self.finished)
        self.has_table = True
        return None

    def on_rows(self, request: Request[Any]) -> Any:
        """The result of a read or write."""
        if isinstance(request, CommitRequest):
            return request.convert(self.write([operation for _, operation in request.items]), self._committed())
        assert isinstance(request, KeyRequest)
        if request.kind == READ:
            raws = [_packed(*self.rows[key]) if key in self.rows else None for key in request.items]
            absent = (key for key in request.items if key not in self.rows)
            reply = self.stamped(self.deletions.last_of(absent)) if request.level & STAMPED else REPLY
            if request.single:
                return request.convert(raws[0], reply)
            return dict(zip(request.items, request.convert(raws, reply), strict=True))
        if request.kind == WAIT:
            return any(isinstance(self.apply(one), Failed) for one in request.items)
        if request.kind == WATCH:
            return self._changes_page(request.items[0], _CHANGES_MAX)
        if request.kind == PIECE:
            key, upload, place = request.items[0]
            pieces = self.pieces.get((key, upload))
            return request.convert(pieces and pack_row(1, pieces[place]), REPLY)
        if isinstance(request.items[0], PutPiece | EndUpload):
            return request.convert(self.upload(request.items[0]), REPLY)
        if request.kind == SCAN:
            page = self.page(request.items[0])
            if not request.level & STAMPED:
                return request.convert(page, REPLY)
            covered = range_check(request.items[0], page)
            return request.convert(page, self.stamped(self.deletions.last_in(covered.start, covered.end)))
        if request.is_atomic:
            results = self.write(request.items)
            return request.convert(results[0] if request.single else results, self._committed())
        results = [self.write([operation])[0] for operation in request.items]
        if request.single:
            return request.convert(results[0], self._committed())
        return dict(zip([one.key for one in request.items], request.convert(results, REPLY), strict=True))

    def _committed(self) -> ReplyInfo:
        return REPLY._replace(time=self.times.last) if self.is_timed else REPLY

    def upload(self, operation: PutPiece | EndUpload) -> int:
        """Store a piece, or delete those of an upload."""
        if isinstance(operation, EndUpload):
            self._drop_upload(operation.key, operation.upload)
        else:
            self.pieces.setdefault((operation.key, operation.upload), []).append(operation.value)
        return self.version

    def _drop_upload(self, key: bytes, upload: int) -> None:
        value = self.rows.get(key, (0, b""))[1]
        is_named = isinstance(value, LargeValue) and value.upload == upload
        if not (is_named or self.snapshots or self.keeps_pieces):
            self.pieces.pop((key, upload), None)

    def snapshot(self, request: SnapshotRequest | PageRequest | DirectRequest | CloseRequest) -> Any:
        """Take, read or close a snapshot."""
        if isinstance(request, SnapshotRequest):
            rows = [SnapshotEntry(key, self.rows[key][1], self.rows[key][0], None) for key in self.keys]
            self.snapshots[self.requests] = rows
            pin = ShardPin(SimpleNamespace(shard=1, owns=lambda key: True, start=b"", end=b""), "memory")
            return OpenSnapshot(self.requests, {TABLE: (None, (pin,))}, self.version)
        if isinstance(request, CloseRequest):
            self.snapshots.pop(request.snapshot, None)
            return None
        if request.snapshot not in self.snapshots:
            raise SnapshotGone("the snapshot is gone")
        if isinstance(request, DirectRequest):
            return _read_directly(self.snapshots[request.snapshot], request)
        rows, end = self.snapshots[request.snapshot], request.number * limits.PAGE_ROWS
        return EntryPage(tuple(rows[end - limits.PAGE_ROWS : end]), end <= len(rows))

    def write(self, operations: Sequence[Any]) -> list[object]:
        """Apply all operations or none."""
        keys = [operation.key for operation in operations if not isinstance(operation, CheckRange)]
        before = {key: self.rows.get(key) for key in keys}
        results: list[object] = []
        first = self.version + 1
        for place, operation in enumerate(operations):
            result = self.apply(operation)
            if isinstance(result, Failed):
                for key, row in before.items():
                    self.store(key, row)
                self._commit(first)
                return [result if at == place else NOT_APPLIED for at in range(len(operations))]
            results.append(result)
        self._commit(first)
        self.writes.append(tuple(operations))
        for key, row in before.items():
            if row is not None and isinstance(row[1], LargeValue):
                self._drop_upload(key, row[1].upload)
        for operation, result in zip(operations, results, strict=True):
            match operation, result:
                case ((Put() | PutIf() | PutWithTtl() | PutLarge()), int()):
                    self.changes.append((operation.key, result, operation.value))
                case Delete(), Deleted(existed=True):
                    self.changes.append((operation.key, result.version, None))
        return results

    def _commit(self, first: int) -> None:
        if self.is_timed:
            self.times.commit(range(first, self.version + 1))

    def read_changes(self, feed: Changefeed, *, is_start: bool) -> ChangeBatch:
        """The changes behind the position of a changefeed, of some shards or of all."""
        self.keeps_pieces = True
        for cut in self.cuts:
            for place, one in enumerate(feed.ranges):
                if one.start < cut and (not one.end or cut < one.end):
                    feed.ranges.insert(place + 1, one.cut(cut))
                    break
        pages: list[tuple[int, ChangePage]] = []
        for place, one in enumerate(feed.ranges):
            window = ChangeWindow(one.start, one.end, feed.prefix, one.position, feed.keep_ms, 1)
            low, high = needed_keys(window, Partitioner.RANGE)
            one.is_needed = not high or low < high
            if one.is_needed:
                window = window._replace(wants_times=feed.wants_times, since=feed.since, until=feed.until)
            pages.append((place, self._changes_page(window._replace(position=b"") if is_start else window)))
        wanted = [page for page in pages if feed.is_wanted(feed.ranges[page[0]])]
        full = [(place, page) for place, page in wanted if page.changes or feed.lags(feed.ranges[place])]
        some = [page for page in full if self.random.random() < 1 / 2] if self.cuts else full
        if not any(page.changes for _, page in some):  # the request ends only with changes, or when no shard lags
            some = full
        for place, page in pages if is_start else some or pages:
            feed.add_page(place, page)
        return feed.take_batch()

    def _changes_page(self, window: ChangeWindow, most: int | None = None) -> ChangePage:
        start = window.start
        end = next((cut for cut in self.cuts if start < cut and (not window.end or cut < window.end)), window.end)
        found = tuple(self.changes_of(window.prefix, start, end, window.position)) if window.position else ()
        if window.wanted is not None:
            selection = Selection(window.wanted.prefixes, start, end, window.wanted.kinds)
            found = tuple(change for change in found if selection.has(change[0]))
        last = found[most - 1][1] if most and len(found) > most else self.version
        page = ChangePage(found[:most], position_of(last + 1), end, 1, Partitioner.RANGE, has_more=last < self.version)
        if not (self.is_timed and window.wants_times):
            return page
        if window.since and not window.position:
            version, time = self.times.seek(start, window.since)
            position = position_of(version + 1)
            return page._replace(is_timed=True, position=position, resolved=window.until, kept_after=time)
        self.times.keep(start, end, self.version)
        if not window.position:
            return page._replace(is_timed=True, kept_after=self.seen.highest)
        return self.times.added_to(page, last, window.until)

    def changes_of(
        self, prefix: bytes, start: bytes, end: bytes, position: bytes
    ) -> Iterator[tuple[bytes, int, bytes | None]]:
        """The changes of a range of keys behind a position."""
        for key, version, value in self.changes:
            is_inside = start <= key and (not end or key < end) and key.startswith(prefix)
            if is_inside and position_of(version, key) >= position:
                yield key, version, value

    def apply(self, operation: Any) -> object:
        """Apply one operation."""
        if isinstance(operation, CheckRange):
            inside = self.keys[bisect_left(self.keys, operation.start) : bisect_left(self.keys, operation.end)]
            newest = max((self.rows[key][0] for key in inside), default=0)
            holds = (len(inside), newest) == (operation.rows, operation.newest)
            return newest if holds else Failed(ConditionError.RANGE, newest)
        key = operation.key
        version, value = self.rows.get(key, (0, b""))
        expected = getattr(operation, "version", ANY_VERSION)
        is_check = isinstance(operation, CheckVersion | ExtendTtl)
        if expected != version and (expected != ANY_VERSION or (is_check and not version)):
            return Failed(ConditionError.VERSION, version)
        if isinstance(operation, CheckVersion):
            return version
        if isinstance(operation, PutLarge) and (key, operation.value.upload) not in self.pieces:
            return Failed(ConditionError.PIECES, version)
        self.ttls.pop(key, None)
        if isinstance(operation, PutWithTtl | PutLarge | ExtendTtl) and operation.ttl_ms:
            self.ttls[key] = operation.ttl_ms
        if isinstance(operation, ExtendTtl):
            return version
        self.version += 1
        match operation:
            case Delete():
                self.store(key, None)
                return Deleted(version > 0, self.version)
            case Increment():
                total = int(value or b"0") + operation.by
                self.store(key, (self.version, b"%d" % total))
                return Incremented(total, self.version)
            case Put() | PutIf() | PutWithTtl() | PutLarge():
                self.store(key, (self.version, operation.value))
        return self.version

    def store(self, key: bytes, row: tuple[int, bytes] | None) -> None:
        """Set or delete a row."""
        if key in self.rows and row is None:
            self.deletions.add([key])
            del self.rows[key]
            del self.keys[bisect_left(self.keys, key)]
        elif row is not None:
            if key not in self.rows:
                insort(self.keys, key)
            self.rows[key] = row

    def page(self, window: ScanWindow) -> ScanPage:
        """One page of a scan."""
        low, high = bounds(window, Partitioner.RANGE)
        keys = self.keys[bisect_left(self.keys, low) : bisect_left(self.keys, high) if high else None]
        if window.reverse:
            keys.reverse()
        rows, size = [], 0
        for key in keys[: window.limit]:
            version, value = self.rows[key]
            size += len(key) + len(with_flags(value)[0])
            if rows and size > PAGE_BYTES:
                break
            rows.append((key, version, value))
        last = rows[-1][0] if rows else b""
        position = None if len(rows) == len(keys) else last if window.reverse else last + b"\0"
        return ScanPage(_replied(rows, window.passed_max), position, Partitioner.RANGE)
