"""Reads the changed rows that change streams need from the changefeed, in the order of each bucket.

For a bucket without a root, that is simply the order of its shard. A bucket gets its root at the version of the row
HAS_ROOT. Later changes in the bucket itself are left out, because the root has their copies. Earlier changes must come
before all changes of the root. They were made in one shard, but a cut may have divided them since. So a stream that has
not read them yet merges them by their versions.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from operator import itemgetter
from typing import Final

from zkv.core.client.changefeeds.changefeed import (
    Change,
    ChangeBatch,
    Changefeed,
    ChangePage,
    ChangeWindow,
    FeedRange,
    needed_keys,
    page_request,
)
from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.client.steps import TimeLimited
from zkv.core.formats.apps import app_of
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import (
    COLLECTION_ID_BYTES,
    DESCRIPTION,
    HAS_ROOT,
    INDEXES,
    SLASH,
    TABLE,
    bucket_prefix_of,
    is_in_bucket,
    is_in_root,
    kind_of,
)
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import KEEP_CHANGES_S
from zkv.errors import ZkvError

RESTORED: Final = b"restored"  # the value of HAS_ROOT after a restore: the bucket has had its root at all versions


class BucketRoots:
    """Tells one feed which buckets have a root. `versions` has, by bucket, the version since which it has, or None."""

    def __init__(self) -> None:
        self.versions: dict[bytes, int | None] = {}

    def update(self, changes: Sequence[Change], ranges: Sequence[FeedRange]) -> Steps[list[bytes]]:
        """Return the buckets that these changes belong to and that have a root, and update `versions`.

        The rows that mark a root are read only in doubt. A bucket that is not cut needs no repeated read, because the
        feed itself shows when it gets a root.
        """
        doubts: dict[bytes, bool] = {}
        for key in [one.key for one in changes if one.key.find(SLASH) >= COLLECTION_ID_BYTES]:
            bucket = bucket_prefix_of(key)
            is_news = self.versions.get(bucket) is None if is_in_root(key) else kind_of(key) in (INDEXES, HAS_ROOT)
            doubts[bucket] = doubts.get(bucket) or is_news or bucket not in self.versions
        for bucket in doubts:
            if self.versions.get(bucket) is None and any(one.start.startswith(bucket) for one in ranges):
                doubts[bucket] = True
        wanted = [bucket for bucket, is_doubtful in doubts.items() if is_doubtful]
        # In this order: a bucket that gets its root between the two reads has it in the second one.
        indexes = yield from requests.read_many_rows([bucket + INDEXES for bucket in wanted], limits.READ_ROWS)
        self.versions |= dict.fromkeys(bucket for bucket in wanted if indexes[bucket + INDEXES] is not None)
        wanted = [bucket for bucket in wanted if indexes[bucket + INDEXES] is None]
        marks = yield from requests.read_many_rows([bucket + HAS_ROOT for bucket in wanted], limits.READ_ROWS)
        for bucket in wanted:
            row = marks[bucket + HAS_ROOT]
            self.versions[bucket] = None if row is None else 0 if row.value == RESTORED else row.version
        return [one for one in doubts if self.versions[one] is not None]

    def is_needed(self, change: Change) -> bool:
        """Whether a stream needs the change. Once a bucket has a root, only descriptions count outside of that root.

        Those can come from a drop of the database that began before the bucket got its root.
        """
        key_group, _, rest = change.key.partition(SLASH)
        version = self.versions.get(key_group + SLASH)
        return version is None or change.version < version or rest == DESCRIPTION


class RowFeed:
    """Reads the changes of all keys with `prefix`, from `cursor` on. Its methods raise HistoryGone.

    It leaves out the jobs and results of apps, so each key group of at least an id's length is that of a collection.

    Invariant: no change in a bucket root is returned before all changes that the bucket had before it got the root.
    """

    def __init__(self, prefix: bytes, cursor: str) -> None:
        self._cursor = cursor
        self.feed = feed_after(prefix, cursor)
        self._roots = BucketRoots()
        self._ended: list[FeedRange] = []  # for `batch_before`: the ranges without further changes
        self._lagging: list[bytes] = []  # buckets with unread changes from before they got their roots
        self._behind: set[bytes] = set()  # the starts of ranges whose changes end before the version of the root

    def next_batch(self, timeout_s: float, only: bytes | None = None) -> Steps[ChangeBatch]:
        """Return the next changes, and wait up to `timeout_s` if there are none. An empty batch can come earlier.

        With a key in `only`, wait for the shard with that key alone.
        """
        batch: ChangeBatch | None = None
        if not self._lagging:
            batch = yield TimeLimited(self.feed.next_request(only), timeout_s)
        return (yield from self._in_order(batch))

    def batch_before(self, end: str) -> Steps[ChangeBatch | None]:
        """Return the next changes without waiting, or None once all changes before the cursor `end` were returned."""
        if self._lagging:
            return (yield from self._in_order(None))
        feed, goals = self.feed, decode_cursor(end)[1]
        for place, one in enumerate(feed.ranges):
            window = ChangeWindow(one.start, one.end, feed.prefix, one.position, feed.keep_ms, feed.table_id, True)
            low, high = needed_keys(window, Partitioner.RANGE)
            inside = [goal for goal in goals if (not high or goal.start < high) and (not goal.end or low < goal.end)]
            if (not high or low < high) and one not in self._ended and any(one.position < g.position for g in inside):
                request = page_request(TABLE, window._replace(wants_times=True))
                request.keeps_headers = True
                page: ChangePage = yield request
                self._ended += [one] if page.position == one.position else []  # its shard has older versions
                feed.add_page(place, page)
                return (yield from self._in_order(feed.take_batch()))
        return None

    def _in_order(self, batch: ChangeBatch | None) -> Steps[ChangeBatch]:
        """Return the needed changes of this batch, or else changes from before a bucket root that must come first.

        In the second case, the batch is dropped, and the feed reads it again later.
        """
        if batch is not None:
            batch = batch._replace(changes=without_apps(batch.changes))
            try:
                buckets = yield from self._roots.update(batch.changes, self.feed.ranges)
            except ZkvError:
                self.feed, self._roots = feed_after(self.feed.prefix, self._cursor), BucketRoots()  # to read it again
                raise
            buckets = [one for one in buckets if one.startswith(self.feed.prefix)]
            self._lagging = [bucket for bucket in buckets if self._unread(bucket, _ranges(self._cursor, bucket))]
            if not self._lagging:
                self._cursor = batch.cursor
                return batch._replace(changes=list(filter(self._roots.is_needed, batch.changes))) if buckets else batch
        batch = yield from self._earlier_changes(self._lagging[-1])
        self.feed, self._cursor = feed_after(self.feed.prefix, batch.cursor), batch.cursor
        if not self._unread(self._lagging[-1], _ranges(batch.cursor, self._lagging[-1])):
            self._lagging.pop()
        return batch

    def _unread(self, bucket: bytes, ranges: Sequence[FeedRange]) -> list[FeedRange]:
        end = position_of(self._roots.versions[bucket] or 0)
        return [one for one in ranges if self._is_merged(one, bucket) and one.position < end]

    def _is_merged(self, key_range: FeedRange, bucket: bytes) -> bool:
        return key_range.start.startswith(bucket) and key_range.start not in self._behind

    def _reached(self, ranges: Sequence[FeedRange], bucket: bytes, position: bytes) -> tuple[RangePosition, ...]:
        """The positions of the ranges after all changes of this bucket before `position` were read."""
        return tuple(
            RangePosition(one.start, one.end, max(one.position, position if self._is_merged(one, bucket) else b""))
            for one in ranges
        )

    def _earlier_changes(self, bucket: bytes) -> Steps[ChangeBatch]:
        """Return the next changes that the bucket had before it got its root, merged from its shards by version.

        This reads one page of each shard, and stops at the position where the first of these pages ends.
        """
        table, ranges = decode_cursor(self._cursor)[0], _ranges(self._cursor, bucket)
        end = position_of(self._roots.versions[bucket] or 0)
        pages: list[ChangePage] = []
        while unread := [one for one in self._unread(bucket, ranges) if one.page is None]:
            one = unread[0]
            window = ChangeWindow(one.start, one.end, bucket, one.position, self.feed.keep_ms, table, is_retry=True)
            request = page_request(TABLE, window._replace(wants_times=True))
            request.keeps_headers = True
            page: ChangePage = yield request
            if page.end != one.end:
                ranges.insert(ranges.index(one) + 1, one.cut(page.end))
            if page.changes:
                one.page, end = page, min(end, page.position)
                pages.append(page)
            elif page.position <= one.position:  # an old cut can precede the commit of the bucket's root
                self._behind.add(one.start)
            else:
                one.position = page.position
        found = [row for page in pages for row in page.changes if position_of(row[1], row[0]) < end]
        times = {row[1]: time for page in pages for row, (time, _) in zip(page.changes, page.times, strict=False)}
        changes = []
        for row in sorted(found, key=lambda row: row[1]):
            after = self._reached(ranges, bucket, position_of(row[1] + 1))
            changes.append(Change(row, table, after, 0, after[0].position))
            changes[-1].time = times.get(row[1], 0)
        return ChangeBatch(changes, encode_cursor(table, self._reached(ranges, bucket, end)))


def without_apps(changes: Iterable[Change], *, with_tenants: bool = True) -> list[Change]:
    """Leave out the rows of apps, such as jobs and cached results. `with_tenants` keeps the collections of tenants."""
    return [one for one in changes if not app_of(one.key) or (with_tenants and is_in_bucket(one.key))]


def present_position(prefix: bytes) -> Steps[str]:
    """Return a cursor before all future changes of the keys with this prefix. Raises NoSuchTable.

    The call also makes the shards keep these changes from now on.
    """
    batch: ChangeBatch = yield feed_after(prefix, None).start_request()
    return batch.cursor


def feed_after(prefix: bytes, cursor: str | None, since: int = 0) -> Changefeed:
    """Create the changefeed of the keys with this prefix. Without a cursor, it begins at the time `since`, or now."""
    return Changefeed(TABLE, prefix=prefix, keep_s=KEEP_CHANGES_S, after=cursor, headers=True, times=True, since=since)


def position_at(ranges: Sequence[RangePosition], key: bytes) -> bytes:
    """Return the changefeed position of the range that contains this key. `ranges` must be sorted."""
    return ranges[bisect_right(ranges, key, key=itemgetter(0)) - 1].position


def _ranges(cursor: str, bucket: bytes) -> list[FeedRange]:
    """Decode the ranges of a cursor, and split them where the bucket begins and ends."""
    ranges = [FeedRange(*one) for one in decode_cursor(cursor)[1]]
    for border in (bucket, after_prefix(bucket)):
        cut_at(ranges, border)
    return ranges


def cut_at(ranges: list[FeedRange], border: bytes) -> int:
    """Split one of `ranges` in place, if needed, so that a range begins at `border`. Returns that range's index."""
    place = bisect_right(ranges, border, key=lambda one: one.start)
    if ranges[place - 1].start == border:
        return place - 1
    ranges.insert(place, ranges[place - 1].cut(border))
    return place
