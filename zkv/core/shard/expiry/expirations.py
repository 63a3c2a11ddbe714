"""The shard clock and the expiry times of rows. They follow from the log, so they are the same on every replica."""

from collections.abc import Callable
from heapq import heapify, heappop, heappush

from zkv.core.shard.expiry.records import CLOCK_RECORD, decode_ms, encode_ms, expirations_of, expiry_key
from zkv.core.shard.metadata import ShardMetadata

DELETED_ROWS_MAX = 1_000
_STALE_MIN = 1_000  # outdated places of the heap that are kept


class Expirations:
    """The rows of one replica that have a TTL. Only applied entries change them.

    A row with a TTL is an ordinary row until AdvanceClock deletes it. So no read and no condition looks at the clock.
    """

    def __init__(self, metadata: ShardMetadata) -> None:
        self._metadata = metadata
        self.load()

    def load(self) -> None:
        """Read all records again, after a split or a merge."""
        self.clock_ms = decode_ms(self._metadata.get(CLOCK_RECORD))
        self.by_key = expirations_of(self._metadata.records())
        self._build_heap()

    def remove(self, partition_key: bytes) -> None:
        """Remove the TTL of the row."""
        if self.by_key.pop(partition_key, None) is not None:
            self._metadata.delete(expiry_key(partition_key))

    def next_expiry(self) -> int | None:
        """The earliest expiry time by the shard clock, or None."""
        while self._heap:
            expires_at, key = self._heap[0]
            if self.by_key.get(key) == expires_at:
                return expires_at
            heappop(self._heap)
        return None

    def next_step(self, clock_ms: int) -> int:
        """`clock_ms`, or an earlier time if more than DELETED_ROWS_MAX rows expire until then."""
        heap, reached_ms = self._heap, clock_ms
        places = [(heap[0], 0)] if heap else []
        for _ in range(DELETED_ROWS_MAX):
            if not places or places[0][0][0] > clock_ms:
                return clock_ms
            (reached_ms, _), place = heappop(places)
            for child in range(2 * place + 1, min(2 * place + 3, len(heap))):
                heappush(places, (heap[child], child))
        return reached_ms

    def advance(self, clock_ms: int, is_locked: Callable[[bytes], bool]) -> list[bytes]:
        """Move the clock. Returns the partition keys of the rows to delete.

        A row that a transaction has locked stays until a later entry, because the transaction relies on it.
        """
        if clock_ms <= self.clock_ms:
            return []
        self.clock_ms = clock_ms
        self._metadata.put(CLOCK_RECORD, encode_ms(clock_ms))
        expired: list[bytes] = []
        locked: list[tuple[int, bytes]] = []
        while (expires_at := self.next_expiry()) is not None and expires_at <= clock_ms:
            _, key = heappop(self._heap)
            if is_locked(key):
                locked.append((expires_at, key))
            else:
                expired.append(key)
                self.remove(key)
        for place in locked:
            heappush(self._heap, place)
        return expired

    def start(self, key: bytes, ttl_ms: int) -> None:
        """The row expires `ttl_ms` from now; 0: it has no TTL."""
        if not ttl_ms:
            self.remove(key)
            return
        expires_at = self.by_key[key] = self.clock_ms + ttl_ms
        self._metadata.put(expiry_key(key), encode_ms(expires_at))
        heappush(self._heap, (expires_at, key))
        if len(self._heap) > 2 * len(self.by_key) + _STALE_MIN:
            self._build_heap()

    def _build_heap(self) -> None:
        self._heap = [(expires_at, key) for key, expires_at in self.by_key.items()]
        heapify(self._heap)
