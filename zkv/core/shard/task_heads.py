"""Remembers the keys of each task's first jobs in a queue, so that a list of them does not pass those of other tasks.

A stored index would cost each job two more writes, and lack the jobs of producers that do not write it. A replica sees
every change. It learns a section of a queue while the first list passes it, and keeps nothing for other queues.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator
from typing import Final

from zkv import limits
from zkv.core.formats.queues import tag_in_record
from zkv.core.shard.key_layout import ROW_HEADER_BYTES, KvReader, with_expiry

_LEARNED_BYTES: Final = 512 * 1024  # in one scan
_BYTES_MAX: Final = 8 * 1024 * 1024  # for one replica
_OVERHEAD_BYTES: Final = 128  # of a key, a task or a section


class _Section:
    """The sorted `keys` of records by the tag of their task.

    Invariant: a tag has exactly its keys below `end`, or below its entry in `cuts` if it has had too many.
    """

    def __init__(self, start: bytes) -> None:
        self.end = start
        self.keys: dict[bytes, list[bytes]] = {}
        self.cuts: dict[bytes, bytes] = {}
        self.size = _size(start)
        self._tags: dict[bytes, bytes] = {}  # by key

    def add(self, key: bytes, stored: bytes) -> None:
        tag = tag_in_record(with_expiry(stored, None)[ROW_HEADER_BYTES:])
        if key >= self.cuts.get(tag, self.end):
            return
        self.size += _size(key) * (1 if tag in self.keys else 2)
        keys = self.keys.setdefault(tag, [])
        insort(keys, key)
        self._tags[key] = tag
        if len(keys) > limits.QUEUE_TASK_KEYS:
            self.cuts[tag] = keys[-1]
            self.remove(keys[-1])

    def remove(self, key: bytes) -> None:
        tag = self._tags.pop(key, None)
        if tag is not None:
            del self.keys[tag][bisect_left(self.keys[tag], key)]
            self.size -= _size(key)

    def learn(self, engine: KvReader, after: bytes) -> None:
        """Read some further rows of the section, which ends at `after`."""
        read_bytes = 0
        for key, stored in engine.scan(self.end, after):
            self.end = key + b"\0"
            self.add(key, stored)
            read_bytes += len(key) + len(stored)
            if read_bytes >= _LEARNED_BYTES:
                return
        self.end = after


class TaskHeads:
    """The listed `sections` of one replica, by their first engine key. The owner reports each change in them."""

    def __init__(self) -> None:
        self.sections: dict[bytes, _Section] = {}
        self._bytes = 0

    def changed(self, first: bytes, key: bytes, stored: bytes | None) -> None:
        """Note that a row of the section that begins at `first` was written or deleted."""
        section = self.sections.get(first)
        if section is None:
            return
        self._bytes -= section.size
        section.remove(key)
        if stored is not None:
            section.add(key, stored)
        self._count(section)

    def scan(
        self, engine: KvReader, bounds: tuple[bytes, bytes], tag: bytes, start: bytes, end: bytes
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows of [start, end) in the section with these bounds, except those known to lack the tag.

        The engine must have all applied entries.
        """
        first, after = bounds
        section = self.sections.get(first)
        self._bytes -= 0 if section is None else section.size
        if section is None or (start <= section.cuts.get(tag, b"") and not section.keys[tag]):
            section = self.sections[first] = _Section(first)  # also when all remembered jobs of a long list are gone
        section.learn(engine, after)
        self._count(section)
        keys = section.keys.get(tag, [])
        for key in keys[bisect_left(keys, start) : bisect_left(keys, end)]:
            if (stored := engine.get(key)) is not None:
                yield key, stored
        yield from engine.scan(max(start, section.cuts.get(tag, section.end)), end)

    def _count(self, section: _Section) -> None:
        self._bytes += section.size
        if self._bytes > _BYTES_MAX:
            self.sections, self._bytes = {}, 0


def _size(key: bytes) -> int:
    return len(key) + _OVERHEAD_BYTES
