"""The old form of expiry times: a metadata record for each row, all of them in memory.

Old data directories and log entries contain such records. Expire entries move them into the rows.
"""

from collections.abc import Callable
from heapq import heapify, heappop, heappush

from zkv import limits
from zkv.core.shard.expiry.records import encode_ms, expirations_of, expiry_key
from zkv.core.shard.metadata import ShardMetadata

_STALE_MIN = 1_000  # outdated places of the heap that are kept


class OldRecords:
    """The expiry times that are stored in metadata records. `by_key` has them by partition key.

    Such a row carries no flag, and stays an ordinary row until an entry deletes it.
    """

    def __init__(self, metadata: ShardMetadata) -> None:
        self._heap: list[tuple[int, bytes]] = []
        self._metadata = metadata
        self.load()

    def load(self) -> None:
        """Read all records again."""
        self.by_key = expirations_of(self._metadata.records())
        self._build_heap()

    def put(self, key: bytes, expires_at: int) -> None:
        """Store the expiry time of a row."""
        self.by_key[key] = expires_at
        self._metadata.put(expiry_key(key), encode_ms(expires_at))
        heappush(self._heap, (expires_at, key))
        if len(self._heap) > 2 * len(self.by_key) + _STALE_MIN:
            self._build_heap()

    def remove(self, key: bytes) -> None:
        """Remove the record of the row, if it has one."""
        if self.by_key.pop(key, None) is not None:
            self._metadata.delete(expiry_key(key))
            if not self.by_key:
                self.by_key, self._heap = {}, []  # frees their memory

    def earliest(self) -> tuple[int, bytes] | None:
        """The earliest expiry time and its key, or None."""
        while self._heap:
            expires_at, key = self._heap[0]
            if self.by_key.get(key) == expires_at:
                return expires_at, key
            heappop(self._heap)
        return None

    def next_step(self, clock_ms: int) -> int:
        """`clock_ms`, or an earlier time if more than EXPIRE_KEYS_MAX rows expire until then."""
        heap, reached_ms = self._heap, clock_ms
        places = [(heap[0], 0)] if heap else []
        for _ in range(limits.EXPIRE_KEYS_MAX):
            if not places or places[0][0][0] > clock_ms:
                return clock_ms
            (reached_ms, _), place = heappop(places)
            for child in range(2 * place + 1, min(2 * place + 3, len(heap))):
                heappush(places, (heap[child], child))
        return reached_ms

    def take_expired(self, clock_ms: int, is_locked: Callable[[bytes], bool]) -> list[bytes]:
        """Remove the records up to this time. Returns the partition keys of the rows to delete.

        A row that a transaction has locked stays until a later entry, because the transaction relies on it.
        """
        expired: list[bytes] = []
        locked: list[tuple[int, bytes]] = []
        while (first := self.earliest()) is not None and first[0] <= clock_ms:
            _, key = heappop(self._heap)
            if is_locked(key):
                locked.append(first)
            else:
                expired.append(key)
                self.remove(key)
        for place in locked:
            heappush(self._heap, place)
        return expired

    def _build_heap(self) -> None:
        self._heap = [(expires_at, key) for key, expires_at in self.by_key.items()]
        heapify(self._heap)
