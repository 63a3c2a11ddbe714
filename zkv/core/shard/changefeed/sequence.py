"""The bookkeeping of one sequence of kept changes: from which version on it is complete, and how large it is."""

from bisect import bisect_right
from typing import Final

from msgspec.structs import replace

from zkv.core.shard.changefeed.records import ChangeRetention, KeptPart, decode_retention, encode
from zkv.core.shard.metadata import ShardMetadata

_PARTS_MAX: Final = 256


class ChangeSequence:
    """Changes that share one limit of bytes, and that are dropped in the order of their versions.

    `record` is the key of its ChangeRetention in the metadata. Its engine keys have `offset` added to each version.
    """

    def __init__(self, metadata: ShardMetadata, record: bytes, offset: int) -> None:
        self.record = record
        self.offset = offset
        self._metadata = metadata
        self.load()

    def load(self) -> None:
        """Read the record. Without one, `keep_ms` is 0."""
        stored = self._metadata.get(self.record)
        self._retention = decode_retention(stored) if stored is not None else ChangeRetention(0, ())
        self.keep_ms = self._retention.keep_ms
        self.parts = self._retention.parts
        self.new_bytes = self._retention.new_bytes
        self.dropped = min((part.dropped for part in self.parts), default=0)

    @property
    def retention(self) -> ChangeRetention:
        """The record, with the changes of the present turn."""
        return replace(self._retention, new_bytes=self.new_bytes)

    def put(self, retention: ChangeRetention) -> None:
        """Replace the record."""
        self._metadata.put(self.record, encode(retention))
        self.load()

    def store(self) -> None:
        """Write the record if changes were added."""
        if self.new_bytes != self._retention.new_bytes:
            self.put(self.retention)

    def end_step(self, version: int, step_bytes: int, bytes_max: int) -> None:
        """End a step: a run of changes that is dropped as a whole. Then drop the oldest steps above `bytes_max`."""
        steps = (*self._retention.steps, (version, self.new_bytes))
        self.put(replace(self._retention, steps=steps, new_bytes=0))
        if surplus := self.surplus(step_bytes, bytes_max):
            self.drop(surplus)

    def surplus(self, step_bytes: int, bytes_max: int) -> int:
        """Return the version up to which the ended steps exceed `bytes_max`, or 0."""
        steps, surplus = self._retention.steps, 0
        size = sum([step_size for _, step_size in steps])
        for version, step_size in steps:
            if size - step_size < bytes_max - step_bytes and size < 2 * bytes_max:
                break
            surplus, size = version, size - step_size
        return surplus

    def drop(self, version: int) -> None:
        """Drop the changes up to this version. The parts of a merged shard become one (`joined`)."""
        dropped = max(version, self.dropped)
        steps = tuple(step for step in self._retention.steps if step[0] > dropped)
        self.put(replace(self.retention, parts=raised_parts(self.parts, dropped), steps=steps))


def raised_parts(parts: tuple[KeptPart, ...], version: int) -> tuple[KeptPart, ...]:
    """Return the parts with at least this version. If none has a higher one, they become one part."""
    if all(part.dropped <= version for part in parts):
        return (KeptPart(b"", version),)
    return tuple([KeptPart(part.start, max(part.dropped, version)) for part in parts])


def joined_parts(own: tuple[KeptPart, ...], other: tuple[KeptPart, ...], at: bytes) -> tuple[KeptPart, ...]:
    """The parts after a merge. `other` are those of the partition keys from `at` on."""
    first = max(0, bisect_right([part.start for part in other], at) - 1)
    parts = [part for part in own if part.start < at]
    return tuple(parts + [KeptPart(max(part.start, at), part.dropped) for part in other[first:]])


def fewer_parts(parts: tuple[KeptPart, ...]) -> tuple[KeptPart, ...]:
    """Bound parts that no drop combines, by giving all of them the highest version."""
    return parts if len(parts) <= _PARTS_MAX else raised_parts(parts, max([part.dropped for part in parts]))


def joined(own: ChangeRetention, other: ChangeRetention, at: bytes, version: int) -> ChangeRetention:
    """The record after a merge at this version. `other` is that of the partition keys from `at` on."""
    parts = joined_parts(own.parts, other.parts, at)
    return ChangeRetention(max(own.keep_ms, other.keep_ms), parts, ((version, own.size + other.size),))
