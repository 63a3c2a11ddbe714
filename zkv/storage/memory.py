"""The engine in memory, for tests and the simulator. A simulated crash loses unflushed batches."""

from bisect import bisect_left, insort
from collections.abc import Iterator

from zkv.core.shard.key_layout import PinnedRange, WriteBatch

_INSORT_MAX = 16  # above this, the keys are sorted at once, which is linear for nearly sorted keys


class MemoryEngine:
    """Rows in a dict, with a sorted list of the keys. Implements `zkv.storage.engine.Engine`.

    For each change since the last flush, it keeps the replaced values, so that a simulated crash can undo the change.
    """

    def __init__(self) -> None:
        self._rows: dict[bytes, bytes] = {}
        self._keys: list[bytes] = []
        self._undo: list[WriteBatch] = []
        self._calls = 0  # total number of calls of `apply` and `delete_range`

    def get(self, key: bytes) -> bytes | None:
        return self._rows.get(key)

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        rows = self._rows
        keys = self._keys[bisect_left(self._keys, start) : bisect_left(self._keys, end)]
        if reverse:
            keys.reverse()
        return _iterate([(key, rows[key]) for key in keys])

    def pin(self, start: bytes, end: bytes) -> PinnedRange:
        copy = MemoryEngine()
        copy._keys = self._keys[bisect_left(self._keys, start) : bisect_left(self._keys, end)]
        copy._rows = {key: self._rows[key] for key in copy._keys}
        return copy

    def apply(self, changes: WriteBatch) -> None:
        self._calls += 1
        self._undo.append({key: self._rows.get(key) for key in changes})
        self._set(changes)

    def delete_range(self, start: bytes, end: bytes) -> None:
        keys = self._keys[bisect_left(self._keys, start) : bisect_left(self._keys, end)]
        self.apply(dict.fromkeys(keys))

    def flush(self) -> None:
        self._undo.clear()

    @property
    def mark(self) -> int:
        """The number of `apply` and `delete_range` calls so far, which `flush_to` takes as a position."""
        return self._calls

    def flush_to(self, mark: int) -> None:
        """Make the changes up to `mark` survive a simulated crash. Later changes stay unflushed."""
        del self._undo[: max(0, mark - self._calls + len(self._undo))]

    def size_bytes(self) -> int:
        return sum(len(key) + len(value) for key, value in self._rows.items())

    def close(self) -> None:
        return

    @property
    def unflushed(self) -> int:
        """The number of `apply` and `delete_range` calls that a crash may undo."""
        return len(self._undo)

    def on_disk(self, key: bytes) -> bytes | None:
        """Return the row's value as of the last flush, or None if it did not exist then."""
        return next((replaced[key] for replaced in self._undo if key in replaced), self._rows.get(key))

    def crash(self, survivors: int) -> None:
        """Undo the unflushed calls of `apply` and `delete_range`. The first `survivors` stay, as if flushed."""
        assert 0 <= survivors <= len(self._undo)
        while len(self._undo) > survivors:
            self._set(self._undo.pop())
        self._undo.clear()

    def _set(self, changes: WriteBatch) -> None:
        rows = self._rows
        deleted = [key for key, value in changes.items() if value is None and rows.pop(key, None) is not None]
        added = [key for key, value in changes.items() if value is not None and key not in rows]
        rows.update((key, value) for key, value in changes.items() if value is not None)
        if len(deleted) > _INSORT_MAX:
            self._keys = sorted(rows)
            return
        for key in deleted:
            del self._keys[bisect_left(self._keys, key)]
        if len(added) > _INSORT_MAX:
            self._keys += added
            self._keys.sort()
            return
        for key in added:
            insort(self._keys, key)


def _iterate(rows: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    yield from rows
