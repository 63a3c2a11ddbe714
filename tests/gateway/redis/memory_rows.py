"""The rows of a gateway in memory, so that many commands run in a short test."""

import asyncio
from bisect import bisect_left

from zkv.core.client.key_tallies import Tally
from zkv.core.formats.redis import REDIS_HEADER_BYTES, is_redis_string, is_same_redis_slot
from zkv.core.protocol.quotas import Quota
from zkv.core.shard.atomic_batch import PutLarge, PutWithTtl
from zkv.core.shard.commands import Delete
from zkv.core.shard.key_counts import KeyCounts
from zkv.core.shard.large_values.messages import FIRST_BYTES, LargeValue
from zkv.errors import TooLarge, ValueReplaced
from zkv.gateway.redis.cluster.large_rows import LargeRows
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.key_names import ALL_NAMES
from zkv.gateway.redis.model.keyspace_event_setting import EventSetting
from zkv.gateway.redis.model.row_store import STRING_OR_ABSENT, WAS_ABSENT, Loaded, RowAddress, stored_row, version_of
from zkv.gateway.redis.model.scan_places import Places
from zkv.gateway.redis.protocol import limits
from zkv.limits import BATCH_OPERATIONS_MAX


def _upload_of(write):
    return write.value.upload if isinstance(write, PutLarge) else 0


def _fits(row, version):
    if version >= 0:
        return version_of(row) == version
    return not row.large and r.is_string(row.value) if row else version == STRING_OR_ABSENT


class MemoryLargeRows(LargeRows):
    """The uploads in memory. `read_bytes` and `uploaded_bytes` count what has passed."""

    def __init__(self, rows):
        self._rows = rows
        self.uploads = {}
        self.read_bytes = self.uploaded_bytes = 0

    async def read(self, span):
        await self._rows.between()
        if (span.address, span.row.upload) not in self.uploads:
            raise ValueReplaced("the pieces are gone")
        self.read_bytes += span.end - span.start
        first, row = span.row.first, self.uploads[span.address, span.row.upload]
        return (first + row[len(first) :])[span.start : span.end]

    async def upload(self, address, header, parts):
        row = header + b"".join([part async for part in parts])
        self.uploaded_bytes += len(row)
        self.uploads[address, self.uploaded_bytes] = row
        return LargeValue(self.uploaded_bytes, len(row), limits.PIECE_BYTES, row[:FIRST_BYTES])

    async def discard(self, address, row):
        stored = self._rows.rows.get(address)
        if not (stored and stored.large and stored.large.upload == row.upload):
            self.uploads.pop((address, row.upload), None)


class MemoryRows:
    """Implements `zkv.gateway.redis.model.row_store.Rows`. `now_ms`, the clock of the shards, moves on by hand.

    A load of more than LOAD_ROWS_MAX rows takes several requests. `between` is awaited before each request.
    `listed` counts the metadata rows that were read for their names. `reserved` has the rows of each reservation, and
    whether they are for a write; no write waits for them. `passed`: those of the last commit.
    """

    def __init__(self):
        self.rows = {}
        self.large = MemoryLargeRows(self)
        self.expires_at = {}
        self.now_ms = 0
        self.version = 0
        self.events = EventSetting()
        self.quota = Quota("redis-0")
        self.commits = self.loads = self.snapshots = self.listed = 0
        self.reserved = {}
        self.passed = None
        self.places = Places()
        self._sorted = None, []

    async def between(self):
        """Tests replace it, to let other clients write."""
        await asyncio.sleep(0)

    async def load(self, addresses):
        self.loads += 1
        rows = {}
        for start in range(0, len(addresses), limits.LOAD_ROWS_MAX):
            await self.between()
            rows |= {address: self._get(address) for address in addresses[start : start + limits.LOAD_ROWS_MAX]}
        return Loaded(rows, len(addresses) <= limits.LOAD_ROWS_MAX)

    async def load_cached(self, addresses):
        return await self.load(addresses)

    async def load_keys(self, addresses):
        load = await self.load(addresses)
        strings = {
            one: row
            for one, row in load.rows.items()
            if row and not row.large and is_redis_string(one.key, row.value[:1])
        }
        cut = {one: row._replace(value=row.value[:REDIS_HEADER_BYTES]) for one, row in strings.items()}
        return load._replace(rows=load.rows | cut)

    def _get(self, address):
        return None if self.expires_at.get(address, self.now_ms + 1) <= self.now_ms else self.rows.get(address)

    async def snapshot(self, addresses):
        await self.between()
        self.snapshots += 1
        return {address: self._get(address) for address in (*addresses, *self.rows)}

    async def hold(self, versions):
        await self.between()
        return all(_fits(self._get(address), version) for address, version in versions.items())

    async def reserve(self, reservation, rows, written):
        self.reserved.setdefault(reservation, {}).update({one: one in written for one in rows})

    def renew(self, reservation):
        """Reservations do not expire here."""

    def release(self, reservation):
        self.reserved.pop(reservation, None)

    async def commit(self, required, writes, flushed=(), in_parts=False, reservation=None):
        self.passed = self.reserved.get(reservation)
        if not in_parts and len(required) + len(writes) > BATCH_OPERATIONS_MAX:
            count = len(required) + len(writes)
            raise TooLarge(f"the transaction has {count} operations; the maximum is {BATCH_OPERATIONS_MAX}")
        if not await self.hold(required):
            return None
        await self.flush(flushed)
        self.commits += 1
        versions = [self.version + place + 1 for place in range(len(writes))]
        for place, (database, write) in enumerate(writes):
            address = RowAddress(database, write.key)
            if required.get(address) == STRING_OR_ABSENT and not self._get(address):
                versions[place] = WAS_ABSENT
            self.version += 1
            self.expires_at.pop(address, None)
            if (old := self.rows.get(address)) and old.large and old.large.upload != _upload_of(write):
                del self.large.uploads[address, old.large.upload]
            assert not _upload_of(write) or (address, write.value.upload) in self.large.uploads
            if isinstance(write, Delete):
                self.rows.pop(address, None)
                continue
            self.rows[address] = stored_row(write.value, self.version)
            if isinstance(write, PutWithTtl | PutLarge) and write.ttl_ms:
                self.expires_at[address] = self.now_ms + write.ttl_ms
        return versions

    async def delete(self, versions):
        for address, version in versions.items():
            if version_of(self._get(address)) == version:
                del self.rows[address]

    def sweep_at(self, pages):
        """There is no sweeper."""

    def _heads(self, database):
        heads = [one for one in self.rows if one.database == database and r.is_metadata(one.key)]
        return sorted((one.key, row.value) for one in heads if (row := self._get(one)))

    async def metadata_rows(self, database, start, end, limit, *, reverse=False, enough=0):
        await self.between()
        if self._sorted[0] != (database, self.version, len(self.rows), self.now_ms):
            self._sorted = (database, self.version, len(self.rows), self.now_ms), self._heads(database)
        heads = self._sorted[1]
        first, stop = bisect_left(heads, (start,)), bisect_left(heads, (end,))
        places = range(first + enough, min(first + limit, stop)) if enough else ()
        limit = next((at + 1 - first for at in places if not is_same_redis_slot(heads[at - 1][0], heads[at][0])), limit)
        found = heads[max(first, stop - limit) : stop][::-1] if reverse else heads[first : min(first + limit, stop)]
        self.listed += len(found)
        return found, None if stop - first <= limit else found[-1][0] + (b"" if reverse else b"\0")

    async def selected_rows(self, database, start, end, part, limit):
        found, position = await self.metadata_rows(database, start, end, limit)
        return Tally(len(found), 0, [(key, 0, row) for key, row in found if part in key], position)

    async def names(self, database, names=ALL_NAMES):
        heads = self._heads(database)
        heads = heads if names == ALL_NAMES else [one for one in heads if names.first_from(one[0]) == one[0]]
        self.listed += len(heads)
        return [name for key, row in heads if (name := r.name_of(key, row, r.now_ms()))]

    async def large_count(self, database):
        keys = [row for _, row in self._heads(database) if not r.is_marker(row)]
        return len(keys) if len(self.rows) > limits.COUNTED_ROWS_MAX else None

    async def quotas(self, timeout_s):
        return [(self.quota, 0)]

    async def set_quotas(self, max_bytes, when_full, label):
        old = self.quota
        order = (old.when_full, old.label) if when_full is None else (when_full, label)
        self.quota = Quota(old.name, old.max_bytes if max_bytes is None else max_bytes, *order)

    async def databases(self):
        return sorted({one.database for one in self.rows} - {16})

    async def key_counts(self, database):
        names = await self.names(database)
        expiring = [r.expiry_of(self.rows[database, r.metadata_key(key)].value) > 0 for key, _ in names]
        return KeyCounts(len(names), sum(expiring), len(names))

    async def count(self, database):
        return len(await self.names(database))

    async def flush(self, databases):
        for address in [one for one in self.rows if one.database in databases] if databases else ():
            if not (r.is_metadata(address.key) and r.is_marker(self.rows[address].value)):
                del self.rows[address]

    async def wait(self, address, version, timeout_s):
        return version_of(self._get(address)) != version
