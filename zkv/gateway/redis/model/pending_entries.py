"""The entries of a stream that the consumers of a consumer group have received and not acknowledged.

The second paged list of a stream has the pending entries of all consumer groups, by id. If they become many, the third
list indexes them by consumer, until none is left. Without that index, a command on one consumer goes through all
pending entries of its consumer group.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, islice
from typing import Any

from zkv.documents.meter import ordered
from zkv.gateway.redis.model.collections import StreamValue
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.model.stream_consumers import Consumers, groups_of
from zkv.gateway.redis.model.tree_writes import PagedList
from zkv.gateway.redis.protocol import limits

Id = tuple[int, int]
Pending = tuple[bytes, int, int, bytes, int, int]  # group, id, consumer, time of the delivery, number of deliveries
_FIRST: Id = (0, 0)


class PendingEntries:
    """The pending entries of one consumer group."""

    def __init__(self, stream: StreamValue, group: bytes) -> None:
        self._by_id: PagedList[Pending] = stream.lists[1]
        self._by_consumer: PagedList[tuple[bytes, bytes, int, int]] = stream.lists[2]
        self._stream = stream
        self._group = group

    def count(self) -> int:
        """Return the number of pending entries."""
        first, after = self._range(_FIRST)
        return after - first

    def get(self, entry: Id) -> Pending | None:
        """Return the pending entry with this id, or None."""
        return self._by_id.get((self._group, *entry))

    def first(self, count: int, start: Id = _FIRST) -> list[Pending]:
        """Return at most `count` pending entries from an id on."""
        first, after = self._range(start)
        return self._by_id.slice(first, min(first + count, after))

    def last(self) -> Pending:
        """Return the pending entry with the highest id. There must be one."""
        return self._by_id[self._range(_FIRST)[1] - 1]

    def walk(self, start: Id = _FIRST, consumer: bytes | None = None) -> Iterator[Pending]:
        """Iterate over the pending entries from an id on, of all consumers or of one. The loop must not change them."""
        if consumer is None or not self._by_consumer:
            return (one for one in self._by_id.walk(*self._range(start)) if consumer in (None, one[3]))
        return chain.from_iterable(self._runs(*self._range_of(consumer, start)))

    def _runs(self, first: int, after: int) -> Iterator[list[Any]]:
        count = 1
        while first < after:
            yield together(self.get, [one[2:] for one in self._by_consumer.slice(first, min(first + count, after))])
            first, count = first + count, 2 * count

    def counts(self) -> Counter[bytes]:
        """Count the pending entries of each consumer that has any."""
        if not self._by_consumer:
            return Counter([one[3] for one in self._by_id.slice(*self._range(_FIRST))])
        consumers = Consumers(self._stream, self._group).all()
        ranges = zip(consumers, together(self._range_of, consumers), strict=True)
        return Counter({consumer: after - first for consumer, (first, after) in ranges if first < after})

    def first_of_each(self, consumers: Collection[bytes], count: int) -> dict[bytes, list[Pending]]:
        """Return the first `count` pending entries of each consumer."""
        if self._by_consumer:
            owned = together(lambda consumer: [*islice(self.walk(_FIRST, consumer), count)], consumers)
            return dict(zip(consumers, owned, strict=True))
        found: dict[bytes, list[Pending]] = {consumer: [] for consumer in consumers}
        for one in self._by_id.slice(*self._range(_FIRST)):
            found[one[3]] += [one] if len(found[one[3]]) < count else []
        return found

    def put(self, entry: Id, consumer: bytes, delivered_ms: int, deliveries: int) -> None:
        """Add or replace a pending entry. It builds the index by consumer once there are many."""
        old = self._by_id.put((self._group, *entry, consumer, delivered_ms, deliveries))
        if len(group := groups_of(self._stream)[self._group]) > 3:
            group[3] = min(group[3], delivered_ms)
        if self._by_consumer:
            self._by_consumer.put((self._group, consumer, *entry))
            if old is not None and old[3] != consumer:
                self._by_consumer.remove((self._group, old[3], *entry))
        elif limits.INDEXED_PENDING_MIN <= len(self._by_id) <= limits.INDEXED_PENDING_MAX:
            self._by_consumer.extend(by_consumer(self._by_id))

    def remove(self, entry: Id) -> bool:
        """Remove the pending entry with this id. Returns whether there was one."""
        old = self._by_id.remove((self._group, *entry))
        if old is not None:
            self._by_consumer.remove((self._group, old[3], *entry))
        return old is not None

    def clear(self) -> None:
        """Remove all pending entries of the consumer group."""
        for items in (self._by_id, self._by_consumer):
            items.delete(*_between(items, (self._group,), (self._group + b"\0",)))

    def _range(self, start: Id) -> tuple[int, int]:
        return _between(self._by_id, (self._group, *start), (self._group + b"\0",))

    def _range_of(self, consumer: bytes, start: Id = _FIRST) -> tuple[int, int]:
        return _between(self._by_consumer, (self._group, consumer, *start), (self._group, consumer + b"\0"))


def by_consumer(pending: Iterable[Pending]) -> list[tuple[bytes, bytes, int, int]]:
    """Build the items of the index by consumer from pending entries."""
    return ordered([(one[0], one[3], one[1], one[2]) for one in pending])


def _between(items: PagedList[Any], low: tuple[object, ...], high: tuple[object, ...]) -> tuple[int, int]:
    """The indexes [start, stop) of the items with the keys [low, high)."""
    (first, _), (after, _) = together(items.find, (low, high))
    return first, after
