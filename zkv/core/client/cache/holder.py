"""Keeps the promises of a read cache to the leaders: renews leases, stores granted rows, and releases keys (rule 61).

Reads and releases carry a serial number, which each release raises. So a release ends the grants of all earlier reads
of its keys, and of no later read, in whatever order the messages arrive.
"""

from collections.abc import Sequence
from typing import Final

from zkv import limits
from zkv.core.client.attempts import NEVER
from zkv.core.client.cache.read_cache import CachedRow, ReadCache, ShardLease
from zkv.core.client.endpoints import Endpoints, RequestTarget
from zkv.core.client.operations import key_of
from zkv.core.client.request import WITH_TTL, ReplyInfo
from zkv.core.client.sending.outbox import Outbox
from zkv.core.raft.ready import Rng
from zkv.core.shard.atomic_batch import WRITING
from zkv.core.shard.commands import GROUP_BYTES, OPERATION_BYTES, Reason, Rejected, Values
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.grants.messages import (
    ALL_KEYS,
    CachedRead,
    Granted,
    Invalidate,
    ReleaseGrants,
    Renewed,
    RenewWithHits,
    WantsHits,
    usable_ms,
    usable_ttl_ms,
)
from zkv.core.shard.key_layout import FLAGS_AT, HAS_EXPIRY, expiry_of, with_expiry
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import ShardId

_FIRST_ID: Final = 2**61  # the ids of other request groups are lower
_RENEWAL_MS: Final = 2_000  # a later reply to a renewal is of no use


class Holder:
    """The side of a read cache that speaks with the leaders. It runs in the thread of the router.

    Invariants:

    - A row is dropped from the cache before its release is sent.
    - A row is stored only under the lease that granted it, and only if its key was not released since the read.

    `leases` has one lease for each shard that was read recently. `next_ms` is when `tick` is due.
    """

    def __init__(self, cache: ReadCache, outbox: Outbox, endpoints: Endpoints, rng: Rng) -> None:
        self.leases: dict[ShardId, ShardLease] = {}
        self.next_ms = NEVER
        self._cache = cache
        self._outbox = outbox
        self._endpoints = endpoints
        self._holder = rng.randrange(0, 2**128).to_bytes(16, "big") if cache.capacity else b""
        self._serial = 1
        self._round_serial = 0  # at the last round of renewals
        self._last_id = _FIRST_ID
        self._renewals: dict[int, tuple[ShardLease, int]] = {}  # by id, with the time of the send
        self._ticked_ms = 0

    def open(self, table: str, info: ShardDescriptor, address: str, now_ms: int) -> ShardLease:
        """Return the shard's lease from the node at `address`, and request a new one if there is none.

        A lease from another node is ended first. The request for a new lease is sent before the caller's read.
        """
        lease = self.leases.get(info.shard)
        if lease is not None and lease.address == address:
            return lease
        if lease is not None:
            self._end(lease)
        lease = self.leases[info.shard] = ShardLease(info.shard, info.range_version, table, info.table, address)
        self._renew(lease, now_ms)
        self.next_ms = min(self.next_ms, now_ms + limits.CACHE_RENEW_MS)
        self._ticked_ms = max(self._ticked_ms, now_ms)
        return lease

    def read(
        self, lease: ShardLease, range_version: int, number: int, budget_ms: int, keys: tuple[bytes, ...]
    ) -> CachedRead | None:
        """Build a read that asks for grants, whose reply goes to `store`.

        Returns None if the shard grants nothing now.
        """
        lease.is_used = True
        if lease.is_refused:
            return None
        for key in keys:
            lease.asked.setdefault(key, self._serial)
        return CachedRead(number, lease.shard, range_version, budget_ms, False, keys, self._holder, self._serial)

    def store(self, read: CachedRead, reply: Values, sent_ms: int) -> None:
        """Cache the granted rows of a reply, unless their keys were released or the lease has changed since the read.

        Granted keys that are not stored, and the keys that are evicted to make room, are noted for a later release.
        """
        lease = self.leases.get(read.shard)
        if lease is None or not isinstance(reply, Granted):
            return
        for key, row, is_granted in zip(read.keys, reply.rows, reply.granted, strict=False):
            if not is_granted:
                continue
            if reply.lease == lease.number and lease.asked.get(key, NEVER) <= read.serial:
                del lease.asked[key]
                for evicted in self._cache.add(_cached(lease, key, row, sent_ms)):
                    evicted.lease.asked.setdefault(evicted.key, self._serial)
            elif key not in lease.rows:
                lease.asked.setdefault(key, self._serial)

    def before_write(self, shard: ShardId, operations: Sequence[object]) -> ReleaseGrants | None:
        """Drop the cached rows that this client is about to write, and return the message that releases their keys.

        Returns None if no such key is cached or may have been granted. The caller sends the release before the write,
        so that the write need not wait for an invalidation.
        """
        lease = self.leases.get(shard)
        if lease is None:
            return None
        written = [key_of(one) for one in operations if type(one) in WRITING]
        keys = tuple([key for key in written if key in lease.rows or key in lease.asked])
        return self._release(shard, keys) if keys else None

    def receive(self, address: str, node: str, reply: GroupReply, now_ms: int) -> bool:
        """Release the keys of an invalidation, or extend or end a lease by the reply to its renewal.

        Returns False for any other reply.
        """
        if isinstance(reply, Invalidate):
            self._invalidate(address, reply, now_ms)
            return True
        renewal = self._renewals.pop(reply.id, None)
        if renewal is None:
            return False
        lease, sent_ms = renewal
        if self.leases.get(lease.shard) is not lease:
            return True
        if isinstance(reply, Renewed):
            self._renewed(lease, reply, node, sent_ms)
        elif isinstance(reply, Rejected) and reply.reason is not Reason.OVERLOADED:
            self._end(lease)
        return True

    def tick(self, now_ms: int) -> None:
        """If a round is due, renew all leases and release unused keys. Idle leases end, so that shards can hibernate.

        If the clock has gone back, all leases end and the cache is emptied.
        """
        if now_ms < self._ticked_ms:  # the clock went back
            self.close()
        self._ticked_ms = now_ms
        if now_ms < self.next_ms:
            return
        for lease in list(self.leases.values()):
            if lease.is_used or lease.hits:
                lease.is_used, lease.used_ms = False, now_ms
            if now_ms - lease.used_ms >= limits.CACHE_IDLE_MS:
                self._end(lease)
                continue
            self._release_unused(lease)
            self._renew(lease, now_ms)
        self._round_serial = self._serial
        self._serial += 1
        self._renewals = {number: one for number, one in self._renewals.items() if now_ms - one[1] < _RENEWAL_MS}
        if self.leases:
            self.next_ms = now_ms + limits.CACHE_RENEW_MS

    def follow_map(self, shard_map: ShardMap) -> None:
        """End the leases of merged shards and of dropped tables, and update the range version of the others."""
        for lease in list(self.leases.values()):
            info, table = shard_map.shards.get(lease.shard), shard_map.tables_by_name.get(lease.table)
            if info is None or table is None or table.table != lease.table_id:
                self._end(lease)
            else:
                lease.range_version = info.range_version

    def close(self) -> None:
        """Drop all cached rows, end all leases, and queue their releases for the leaders."""
        for lease in list(self.leases.values()):
            self._end(lease)

    def _renew(self, lease: ShardLease, now_ms: int) -> None:
        self._last_id += 1
        self._renewals[self._last_id] = lease, now_ms
        fields = self._last_id, lease.shard, lease.range_version, _RENEWAL_MS, self._holder
        keys = _take_hits(lease.hits or {})
        renewal = RenewWithHits(*fields, keys)
        self._outbox.add_group(RequestTarget(lease.address, False), renewal, _group_bytes(keys))

    def _renewed(self, lease: ShardLease, reply: Renewed, node: str, sent_ms: int) -> None:
        lease.is_refused = not reply.lease
        if lease.is_refused:
            return
        lease.hits = (lease.hits or {}) if isinstance(reply, WantsHits) else None
        if reply.lease != lease.number:
            self._drop_rows(lease)
            lease.number, lease.until_ms, lease.reply = reply.lease, 0, ReplyInfo(lease.shard, node)
        lease.until_ms = max(lease.until_ms, sent_ms + usable_ms(reply.lease_ms))

    def _invalidate(self, address: str, message: Invalidate, now_ms: int) -> None:
        lease = self.leases.get(message.shard)
        if lease is not None:
            for key in message.keys:
                if key in lease.rows:
                    self._cache.invalidated(lease.rows[key], now_ms)
        self._send(address, self._release(message.shard, message.keys))

    def _release_unused(self, lease: ShardLease) -> None:
        """Release the keys that were evicted or not stored before the last round."""
        keys = [key for key, serial in lease.asked.items() if serial <= self._round_serial]
        for start in range(0, len(keys), limits.BATCH_OPERATIONS_MAX):
            some = tuple(keys[start : start + limits.BATCH_OPERATIONS_MAX])
            self._send(lease.address, self._release(lease.shard, some))

    def _end(self, lease: ShardLease) -> None:
        self._send(lease.address, self._release(lease.shard, ALL_KEYS))
        del self.leases[lease.shard]
        if not self.leases:
            self.next_ms = NEVER

    def _release(self, shard: ShardId, keys: tuple[bytes, ...]) -> ReleaseGrants:
        """Drop the rows of these keys, or all without keys, and return the message that releases them.

        Replies to reads that were sent before are no longer stored for these keys.
        """
        lease = self.leases.get(shard)
        if lease is not None and not keys:
            self._drop_rows(lease)
            lease.asked.clear()
        elif lease is not None:
            for key in keys:
                lease.asked.pop(key, None)
                if key in lease.rows:
                    self._cache.drop(lease.rows[key])
        self._serial += 1
        return ReleaseGrants(0, shard, 0, 0, self._holder, self._serial - 1, keys)

    def _drop_rows(self, lease: ShardLease) -> None:
        for row in list(lease.rows.values()):
            self._cache.drop(row)

    def _send(self, address: str, release: ReleaseGrants) -> None:
        self._outbox.add_group(RequestTarget(address, False), release, release_bytes(release))


def release_bytes(release: ReleaseGrants) -> int:
    """Return an upper bound on the size of a release in a frame."""
    return _group_bytes(release.keys)


def _group_bytes(keys: tuple[bytes, ...]) -> int:
    return GROUP_BYTES + sum(map(len, keys)) + OPERATION_BYTES * len(keys)


def _take_hits(hits: dict[bytes, None]) -> tuple[bytes, ...]:
    """Remove and return the earliest keys, as many as one renewal can name. Other threads add keys meanwhile."""
    keys = tuple(hits.copy())[: limits.BATCH_OPERATIONS_MAX]
    for key in keys:
        del hits[key]
    return keys


def rows_for(level: int, reply: Values) -> tuple[bytes | None, ...]:
    """Return the rows of a reply to a CachedRead with or without their TTL, as the caller's `level` asks."""
    if level & WITH_TTL:
        return reply.rows
    return tuple([with_expiry(row, None) if row is not None and row[FLAGS_AT] else row for row in reply.rows])


def _cached(lease: ShardLease, key: bytes, row: bytes | None, sent_ms: int) -> CachedRow:
    if row is None or not row[FLAGS_AT] & HAS_EXPIRY:
        return CachedRow(lease, key, row, NEVER, None)
    remaining_ms = expiry_of(row)
    return CachedRow(lease, key, with_expiry(row, None), sent_ms + usable_ttl_ms(remaining_ms), sent_ms + remaining_ms)
