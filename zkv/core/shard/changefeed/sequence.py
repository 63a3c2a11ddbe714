"""The bookkeeping of one sequence of kept changes: from which version on it is complete, and how large it is."""

from bisect import bisect_right

from msgspec.structs import replace

from zkv import limits
from zkv.core.shard.changefeed.records import ChangeRetention, KeptPart, decode_retention, encode
from zkv.core.shard.metadata import ShardMetadata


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

    def end_step(self, version: int, bytes_max: int) -> None:
        """End a step: a run of changes that is dropped as a whole. Then drop the oldest steps above `bytes_max`."""
        steps = (*self._retention.steps, (version, self.new_bytes))
        self.put(replace(self._retention, steps=steps, new_bytes=0))
        step_bytes = bytes_max // limits.KEPT_CHANGES_STEPS
        while steps := self._retention.steps:
            size = self._retention.size
            if size - steps[0][1] < bytes_max - step_bytes and size < 2 * bytes_max:
                return
            self.drop(steps[0][0])

    def drop(self, version: int) -> None:
        """Drop the changes up to this version. The parts of a merged shard become one (`joined`)."""
        dropped = max(version, self.dropped)
        steps = tuple(step for step in self._retention.steps if step[0] > dropped)
        parts = tuple(KeptPart(part.start, max(part.dropped, dropped)) for part in self.parts)
        if all(part.dropped == dropped for part in parts):
            parts = (KeptPart(b"", dropped),)
        self.put(replace(self.retention, parts=parts, steps=steps))


def joined(own: ChangeRetention, other: ChangeRetention, at: bytes, version: int) -> ChangeRetention:
    """The record after a merge at this version. `other` is that of the partition keys from `at` on."""
    first = max(0, bisect_right([part.start for part in other.parts], at) - 1)
    parts = [part for part in own.parts if part.start < at]
    parts += [KeptPart(max(part.start, at), part.dropped) for part in other.parts[first:]]
    return ChangeRetention(max(own.keep_ms, other.keep_ms), tuple(parts), ((version, own.size + other.size),))
