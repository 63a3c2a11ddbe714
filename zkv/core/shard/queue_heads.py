"""Remembers the keys at the front of each work queue, so that a scan does not pass the tombstones of finished jobs.

Each job leaves deleted rows exactly where the next worker looks (`core.formats.queues`). A client cannot skip them,
because held jobs have random keys, and a transaction can commit a job in front of newer ones. A replica sees every
change, so it can. The names of the sections decide only which ranges are remembered, never what a scan returns.
"""

from bisect import bisect_left
from collections.abc import Iterator
from typing import Final

from zkv import limits
from zkv.core.formats.queues import APP_MARK, DELIMITER, SECTIONS
from zkv.core.formats.tasks import DATES, SUBQUEUES, WAKEUP, WHEN
from zkv.core.shard.key_layout import SPACE_BYTES, KvReader
from zkv.core.shard.task_heads import TaskHeads

_BOUNDS: Final = (*SECTIONS, SECTIONS[-1].replace(DELIMITER, b"0"))  # of the sections, after a queue's "NAME/"
_HEADS_MAX: Final = 4_096
_BYTES_MAX: Final = 4 * 1024 * 1024  # of all keys of one replica
_KEY_OVERHEAD_BYTES: Final = 48


class _Head:
    """The sorted engine keys of all rows from the start of a section up to, but without, `end`."""

    __slots__ = ("end", "keys")

    def __init__(self, end: bytes) -> None:
        self.end = end
        self.keys: list[bytes] = []


class QueueHeads:
    """The heads of the queues that were scanned in one replica, by the start of their section. They are not stored.

    Invariant: a head has exactly the keys that its range has after all applied entries. So while there are `heads`,
    the owner reports each change of a row. The rows of a merge arrive in a new space, which has no heads.
    """

    def __init__(self) -> None:
        self.heads: dict[bytes, _Head] = {}
        self.of_tasks = TaskHeads()
        self._bytes = 0

    def changed(self, key: bytes, stored: bytes | None) -> None:
        """Note that the row with this engine key was written or deleted."""
        first = _section(key)[0]
        if self.of_tasks.sections:
            self.of_tasks.changed(first, key, stored)
        head = self.heads.get(first)
        if head is None or key >= head.end:
            return
        place, exists = bisect_left(head.keys, key), stored is not None
        is_listed = place < len(head.keys) and head.keys[place] == key
        if exists and not is_listed:
            self._insert(head, place, key)
        elif is_listed and not exists:
            self._bytes -= _size([head.keys.pop(place)])

    def scan(self, engine: KvReader, start: bytes, end: bytes, *, learns: bool) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows of the engine keys [start, end). With `learns`, extend the heads by what the engine shows."""
        while start < end:
            first, after = _section(start)
            stop = min(after or end, end)
            head = self.heads.get(first)
            if head is None and learns and start == first:
                head = self._new_head(first)
            if head is None:
                yield from engine.scan(start, stop)
            else:
                self.heads[first] = self.heads.pop(first)  # new subqueues must not displace a head in use
                yield from self._scan_section(engine, head, start, stop, learns=learns)
            start = stop

    def _scan_section(
        self, engine: KvReader, head: _Head, start: bytes, end: bytes, *, learns: bool
    ) -> Iterator[tuple[bytes, bytes]]:
        for place in range(bisect_left(head.keys, start), bisect_left(head.keys, end)):
            key = head.keys[place]
            if (stored := engine.get(key)) is not None:
                yield key, stored
        start = max(start, head.end)
        if start >= end:
            return
        for key, stored in engine.scan(start, end):
            if learns and head.end == start:
                head.end = start = key + b"\0"
                self._insert(head, len(head.keys), key)
            yield key, stored
        if learns and head.end == start:
            head.end = end

    def _new_head(self, first: bytes) -> _Head:
        if len(self.heads) >= _HEADS_MAX:
            self._bytes -= _size(self.heads.pop(next(iter(self.heads))).keys)
        head = self.heads[first] = _Head(first)
        return head

    def _insert(self, head: _Head, place: int, key: bytes) -> None:
        head.keys.insert(place, key)
        self._bytes += _size([key])
        self._shorten(head, limits.QUEUE_HEAD_KEYS)
        if self._bytes > _BYTES_MAX:
            for other in self.heads.values():
                self._shorten(other, len(other.keys) // 2)

    def _shorten(self, head: _Head, count: int) -> None:
        if len(head.keys) > count:
            head.end = head.keys[count]
            self._bytes -= _size(head.keys[count:])
            del head.keys[count:]


class QueueReader:
    """Reads an engine with the help of the heads. A scan must end before the next scan or change begins.

    With `learns`, the engine must have all applied entries. Otherwise a scan may omit rows that these have deleted.
    With a `tag`, a scan within one section may omit the jobs of other tasks.
    """

    def __init__(self, heads: QueueHeads, engine: KvReader, *, learns: bool, tag: bytes = b"") -> None:
        self._tag = tag
        self._heads = heads
        self._engine = engine
        self._learns = learns

    def get(self, key: bytes) -> bytes | None:
        """The value, or None."""
        return self._engine.get(key)

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """The rows with start <= key < end, in key order or in reverse."""
        if reverse:
            return self._engine.scan(start, end, reverse=True)
        if self._tag and end <= (bounds := _section(start))[1]:
            whole = QueueReader(self._heads, self._engine, learns=True)  # it makes a head, so changes are reported
            return self._heads.of_tasks.scan(whole, bounds, self._tag, start, end)
        return self._heads.scan(self._engine, start, end, learns=self._learns)


def _section(key: bytes) -> tuple[bytes, bytes]:
    """[start, end) of the section that has this engine key. Both are empty if there is none."""
    name_end = key.find(DELIMITER, SPACE_BYTES) + 1
    if name_end and key.startswith(APP_MARK, name_end):
        name_end += len(APP_MARK)
        if key.startswith((SUBQUEUES, WAKEUP, DATES), name_end):  # each subqueue is a section; the others are one each
            last = key.find(DELIMITER, name_end + len(WHEN if key.startswith(DATES, name_end) else SUBQUEUES))
            return (key[: last + 1], key[:last] + b"0") if last > 0 else (b"", b"")
    place = bisect_left(_BOUNDS, key[name_end:] + b"\0")
    if not name_end or not 0 < place < len(_BOUNDS):
        return b"", b""
    return key[:name_end] + _BOUNDS[place - 1], key[:name_end] + _BOUNDS[place]


def _size(keys: list[bytes]) -> int:
    return sum(map(len, keys)) + _KEY_OVERHEAD_BYTES * len(keys)
