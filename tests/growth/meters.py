"""Counts what simulated processes read, send and keep in memory."""

import gc
import sys
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator
from types import FunctionType, ModuleType

from zkv.core.shard.key_layout import WriteBatch
from zkv.lab.sim.environment.network import Network, ReceivedFrame
from zkv.storage.memory import MemoryEngine

ROWS, TOMBSTONES, BYTES_READ = "rows read", "tombstones passed", "bytes read"
MESSAGES, BYTES_SENT, MEMORY = "messages", "bytes sent", "bytes of memory"

_OUTSIDE_OF_PROCESS = ("zkv.lab.", "zkv.storage.", "tests.")


class CountingEngine(MemoryEngine):
    """Adds its reads to `counts`. A seek counts as a row.

    A deleted row leaves a tombstone, as in RocksDB before a compaction. A deleted range leaves none.
    """

    def __init__(self, counts: Counter[str]) -> None:
        super().__init__()
        self._counts = counts
        self._tombstones: list[bytes] = []

    def get(self, key: bytes) -> bytes | None:
        value = super().get(key)
        self._count_row(key, value or b"")
        return value

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        rows = super().scan(start, end, reverse=reverse)
        return self._counted(rows, end, start) if reverse else self._counted(rows, start, end)

    def pin(self, start: bytes, end: bytes) -> "CountingEngine":
        copy = CountingEngine(self._counts)
        copy._set(dict(super().scan(start, end)))
        copy._tombstones = self._tombstones.copy()
        return copy

    def apply(self, changes: WriteBatch) -> None:
        super().apply(changes)
        for key, value in changes.items():
            self._tombstones[self._place(key) : self._place(key + b"\0")] = [key] if value is None else []

    def delete_range(self, start: bytes, end: bytes) -> None:
        super().delete_range(start, end)
        del self._tombstones[self._place(start) : self._place(end)]

    def _counted(self, rows: Iterable[tuple[bytes, bytes]], at: bytes, last: bytes) -> Iterator[tuple[bytes, bytes]]:
        self._counts[ROWS] += 1
        for key, value in rows:
            self._count_row(key, value)
            self._counts[TOMBSTONES] += abs(self._place(key) - self._place(at))
            at = key
            yield key, value
        self._counts[TOMBSTONES] += abs(self._place(last) - self._place(at))

    def _count_row(self, key: bytes, value: bytes) -> None:
        self._counts[ROWS] += 1
        self._counts[BYTES_READ] += len(key) + len(value)

    def _place(self, key: bytes) -> int:
        return bisect_left(self._tombstones, key)


def count_frames(network: Network, counts: Counter[str]) -> None:
    """Add each frame that a process sends from now on to `counts`."""
    send = network.send

    def counted(source: str, target: str, frame: ReceivedFrame, *, doubled: bool = True) -> None:
        counts[MESSAGES] += 1
        counts[BYTES_SENT] += len(frame.body)
        send(source, target, frame, doubled=doubled)

    network.send = counted


def retained_bytes(roots: Iterable[object]) -> int:
    """Return the size of all objects that the roots refer to, except for code, the disk and the simulator."""
    seen: dict[int, object] = {}
    left = list(roots)
    while left:
        one = left.pop()
        kind = type(one)
        if id(one) in seen or isinstance(one, type | ModuleType | FunctionType):
            continue
        if not kind.__module__.startswith(_OUTSIDE_OF_PROCESS):
            seen[id(one)] = one
            left += gc.get_referents(one)
            left += [getattr(one, name) for name in getattr(kind, "__struct_fields__", ())]  # hidden from `gc`
    return sum(map(sys.getsizeof, seen.values()))
