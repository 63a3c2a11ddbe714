"""The rows that a client may return without a request (rule 61). `holder` adds and drops them.

Any thread may call `answer` and `statistics`. They change only counters and notes of use, so they need no lock.
"""

from collections import OrderedDict
from typing import Any, Final, NamedTuple, cast

from zkv import limits
from zkv.core.client.request import ANY_REPLICA, CACHED, STAMPED, WITH_TTL, KeyRequest, ReplyInfo
from zkv.core.shard.key_layout import with_expiry
from zkv.ids import ShardId, TableId

MISS: Final = object()
_ROW_SHARE: Final = 4  # a row above a quarter of the capacity is not cached


class CacheStatistics(NamedTuple):
    """The counters of a client's read cache in this process.

    `hits` and `misses` count the keys that were read. `invalidations` counts the cached keys that were dropped because
    of a write. `keys` and `size_bytes` are the present content of the cache.
    """

    hits: int
    misses: int
    invalidations: int
    keys: int
    size_bytes: int


class ShardLease:
    """The lease under which the cache keeps rows of one shard, from the node at `address`.

    - `number` is the node's number for the lease, or 0 before the first reply. The lease is valid until `until_ms`.
    - `rows` has the cached rows. `asked` has the keys that are not cached although the node may have granted them, each
      with the lowest serial whose reply may still be stored.
    - `is_refused` means that the latest renewal got no lease. `is_used` means that a read has used the lease since the
      last round of renewals.
    - `hits` has the cached keys that were read and are not yet reported. It is None if the leader wants no reports.
    """

    __slots__ = (
        "address",
        "asked",
        "hits",
        "is_refused",
        "is_used",
        "number",
        "range_version",
        "reply",
        "rows",
        "shard",
        "table",
        "table_id",
        "until_ms",
        "used_ms",
    )

    def __init__(self, shard: ShardId, range_version: int, table: str, table_id: TableId, address: str) -> None:
        self.shard = shard
        self.range_version = range_version
        self.table = table
        self.table_id = table_id
        self.address = address
        self.reply = ReplyInfo(shard, "")
        self.number = 0
        self.until_ms = 0
        self.is_refused = False
        self.is_used = True
        self.used_ms = 0
        self.rows: dict[bytes, CachedRow] = {}
        self.asked: dict[bytes, int] = {}
        self.hits: dict[bytes, None] | None = None


class CachedRow:
    """One key in the read cache.

    - `stored` is the row in its stored form without its TTL, or None if the key has no row.
    - `until_ms` is the time until which it may be returned. It is 0 once the row is dropped.
    - `expires_ms` is the end of its TTL by the client's clock, or None.
    - `hits_seen` is the value of `hits` when eviction last spared the row.
    """

    __slots__ = ("expires_ms", "hits", "hits_seen", "key", "lease", "size", "stored", "until_ms")

    def __init__(
        self, lease: ShardLease, key: bytes, stored: bytes | None, until_ms: int, expires_ms: int | None
    ) -> None:
        self.lease = lease
        self.key = key
        self.stored = stored
        self.until_ms = until_ms
        self.expires_ms = expires_ms
        self.size = len(key) + len(stored or b"") + limits.CACHE_ROW_BYTES
        self.hits = 0
        self.hits_seen = 0


class ReadCache:
    """The cached rows of one client, with at most `capacity` bytes. A capacity of 0 turns the cache off.

    A row is returned only while both the row and the lease of its shard are valid. Only the router's thread adds and
    drops rows. To make room, the cache evicts the oldest rows that have had no hit since it last looked at them.
    """

    def __init__(self, capacity: int) -> None:
        self.capacity = capacity
        self._tables: dict[str, dict[bytes, CachedRow]] = {}
        self._by_age: OrderedDict[CachedRow, None] = OrderedDict()
        self._bypassed: OrderedDict[tuple[str, bytes], int] = OrderedDict()  # often written keys, until this time
        self._size = 0
        self._hits = 0
        self._misses = 0
        self._invalidations = 0

    def answer(self, request: KeyRequest[Any], now_ms: int) -> object:
        """Return the result of a read if all its keys are cached and valid, or else MISS.

        A miss marks the request so that its reply fills the cache, unless a key is written too often. A read with
        `r="any"` never uses or fills the cache. `now_ms` must be read after the call has begun. In the thread of the
        router, all rows are of one moment.
        """
        level, keys = request.level, request.items
        if request.single:
            row = self._usable(request.table, keys[0], now_ms)
            if row is not None and level != ANY_REPLICA:
                row.hits += 1
                self._hits += 1
                return request.convert(_with_ttl(row, now_ms) if level & WITH_TTL else row.stored, row.lease.reply)
        elif level & STAMPED:  # only the leader gives a stamp
            return MISS
        elif keys and level != ANY_REPLICA and (found := self._answer_batch(request, now_ms)) is not MISS:
            return found
        if self.capacity and level != ANY_REPLICA:
            self._misses += len(keys)
            if not self._bypassed or not self._bypasses(request, now_ms):
                request.level |= CACHED
        return MISS

    def stored(self, table: str, key: bytes, now_ms: int) -> object:
        """Return a cached row in its stored form without its TTL, None if the key is cached as absent, or MISS.

        It counts a hit, but no miss.
        """
        row = self._usable(table, key, now_ms)
        if row is None:
            return MISS
        row.hits += 1
        self._hits += 1
        return row.stored

    def statistics(self) -> CacheStatistics:
        """Return the hits, misses and invalidations since the cache was created, and its present size."""
        return CacheStatistics(self._hits, self._misses, self._invalidations, len(self._by_age), self._size)

    def add(self, row: CachedRow) -> list[CachedRow]:
        """Add or replace a row, and return the rows that were evicted to make room for it.

        A row above a quarter of the capacity is not added, but is itself returned. The key's old row is still dropped.
        """
        lease = row.lease
        old = self._tables.get(lease.table, {}).get(row.key)
        if old is not None:
            row.hits = row.hits_seen = old.hits
            self.drop(old)
        if row.size * _ROW_SHARE > self.capacity:
            return [row]
        evicted = []
        while self._size + row.size > self.capacity:
            oldest = next(iter(self._by_age))
            if oldest.hits > oldest.hits_seen:
                oldest.hits_seen = oldest.hits
                self._by_age.move_to_end(oldest)
            else:
                self.drop(oldest)
                evicted.append(oldest)
        self._size += row.size
        self._by_age[row] = None
        lease.rows[row.key] = row
        self._tables.setdefault(lease.table, {})[row.key] = row
        return evicted

    def drop(self, row: CachedRow) -> None:
        """Remove a row, and mark it as invalid for any thread that has found it already."""
        row.until_ms = 0
        lease = row.lease
        rows = self._tables[lease.table]
        del rows[row.key], lease.rows[row.key], self._by_age[row]
        if lease.hits:
            lease.hits.pop(row.key, None)
        if not rows:
            del self._tables[lease.table]
        self._size -= row.size

    def invalidated(self, row: CachedRow, now_ms: int) -> None:
        """Count that a write waits for this row. If the row had few hits, its key is not cached for some time."""
        self._invalidations += 1
        if row.hits < limits.CACHE_HITS_MIN:
            bypassed, name = self._bypassed, (row.lease.table, row.key)
            bypassed[name] = now_ms + limits.CACHE_BYPASS_MS
            bypassed.move_to_end(name)
            while len(bypassed) > limits.CACHE_BYPASSED_KEYS_MAX:
                bypassed.popitem(last=False)

    def _usable(self, table: str, key: Any, now_ms: int) -> CachedRow | None:
        rows = self._tables.get(table)
        row = rows.get(key) if rows is not None else None
        # The row is checked last: another thread may drop it, and then extend the lease or replace its number.
        if row is not None and now_ms < (lease := row.lease).until_ms and now_ms < row.until_ms:
            lease.is_used = True
            if (hits := lease.hits) is not None:
                hits[key] = None
            return row
        return None

    def _answer_batch(self, request: KeyRequest[Any], now_ms: int) -> object:
        rows = []
        for key in request.items:
            row = self._usable(request.table, key, now_ms)
            if row is None:
                return MISS
            rows.append(row)
        for row in rows:
            row.hits += 1
        self._hits += len(rows)
        stored = [_with_ttl(row, now_ms) if request.level & WITH_TTL else row.stored for row in rows]
        return dict(zip(request.items, cast(list[object], request.convert(stored, rows[0].lease.reply)), strict=True))

    def _bypasses(self, request: KeyRequest[Any], now_ms: int) -> bool:
        keys = cast(tuple[bytes, ...], request.items)
        return any(now_ms < self._bypassed.get((request.table, key), 0) for key in keys)


def _with_ttl(row: CachedRow, now_ms: int) -> bytes | None:
    if row.stored is None or row.expires_ms is None:
        return row.stored
    return with_expiry(row.stored, row.expires_ms - now_ms)
