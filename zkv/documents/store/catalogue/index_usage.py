"""Counts how often queries use each index, and what one command reads, for `$indexStats` and the profiler."""

from collections.abc import Callable, Sequence
from typing import Final

from zkv.documents.store.layout.collection import Collection, Index, Namespace

_COUNTED_MAX: Final = 100_000  # indexes; then all counts begin again, without those of dropped indexes

IndexKey = Namespace | tuple[bytes, int]  # a name stands for the index of `_id`; else a collection's id and a number


class IndexUses:
    """Counts the queries of this process that have used each index, since the time `since_s`."""

    def __init__(self, wall_s: Callable[[], float]) -> None:
        self.since_s = wall_s()
        self._wall_s = wall_s
        self.counts: dict[IndexKey, int] = {}

    def add(self, key: IndexKey) -> None:
        """Count one use of this index. If too many indexes have counts, all counts and `since_s` begin again."""
        if len(self.counts) >= _COUNTED_MAX and key not in self.counts:
            self.since_s, self.counts = self._wall_s(), {}
        self.counts[key] = self.counts.get(key, 0) + 1

    def count(self, key: IndexKey) -> int:
        """The number of queries that have used this index."""
        return self.counts.get(key, 0)


class Reads:
    """What one command has read, for its statistics.

    `plan` and `indexes` describe its first query, and `plan` is empty until there is one. `documents` counts the
    documents that all of its queries have read.
    """

    __slots__ = ("documents", "host", "indexes", "plan", "uses")

    def __init__(self, uses: IndexUses, host: str = "") -> None:
        self.host = host  # the process that `uses` belongs to
        self.uses = uses
        self.plan = ""
        self.indexes: Sequence[Index] = ()
        self.documents = 0

    def add_query(self, collection: Collection, indexes: Sequence[Index], *, is_by_id: bool) -> None:
        """Count a query that reads these indexes. Without any, it reads by `_id` if `is_by_id`, or else scans."""
        for number in {index.number for index in indexes}:
            self.uses.add((collection.id, number))
        if is_by_id and not indexes:
            self.add_id(collection.namespace)
        elif not self.plan:
            self.plan, self.indexes = "IXSCAN" if indexes else "COLLSCAN", indexes

    def add_id(self, namespace: Namespace) -> None:
        """Count one use of the collection's index of `_id`, and make that the `plan` if there is none yet."""
        self.uses.add(namespace)
        self.plan = self.plan or "IXSCAN { _id: 1 }"

    @property
    def summary(self) -> str:
        """The plan as MongoDB's `planSummary`."""
        keys = [", ".join(f"{path}: {way}" for path, way in index.key_pattern.items()) for index in self.indexes]
        return ", ".join(f"{self.plan} {{ {key} }}" for key in dict.fromkeys(keys)) or self.plan
