"""A sparse index from commit times to versions, with which a change stream begins at a time (rule 97)."""

from typing import Final, NamedTuple

import msgspec

from zkv.core.commit_times import wall_ms_at

MARKS_RECORD: Final = b"M"  # key in the shard metadata
MARKS_MAX = 128
SPACING_VERSIONS: Final = 1_000
SPACING_MS: Final = 1_000


class Mark(NamedTuple):
    """No change of the partition keys [start, end) up to `version` has a time after `time`.

    That stays true in splits and merges, because the versions of a key only rise.
    """

    version: int
    time: int
    start: bytes
    end: bytes

    def has(self, key: bytes) -> bool:
        """Whether the mark is about this partition key."""
        return self.start <= key and (not self.end or key < self.end)


_marks = msgspec.msgpack.Decoder(list[Mark])


def decode_marks(record: bytes | None) -> list[Mark]:
    """Decode the record in the shard metadata, which can be missing."""
    return [] if record is None else _marks.decode(record)


def is_due(last: Mark, version: int, time: int) -> bool:
    """Whether a shard that has reached this version and time needs a further mark."""
    if version == last.version:
        return False
    return version - last.version >= SPACING_VERSIONS or wall_ms_at(time) - wall_ms_at(last.time) >= SPACING_MS


def thinned(marks: list[Mark]) -> list[Mark]:
    """Return at most MARKS_MAX of the marks, spread evenly over both versions and times. The first and last stay."""
    kept = list(marks)
    while len(kept) > MARKS_MAX:
        del kept[_least_needed(kept)]
    return kept


def _least_needed(marks: list[Mark]) -> int:
    """Return the place of the mark that leaves the smallest gap, if possible between two marks of the same keys."""
    versions, times = [mark.version for mark in marks], [mark.time for mark in marks]
    all_versions, all_time = max(versions) - min(versions) + 1, max(times) - min(times) + 1

    def gap(place: int) -> tuple[bool, int]:
        before, after = marks[place - 1], marks[place + 1]
        is_border = before.start != after.start or before.end != after.end
        return is_border, max((after.version - before.version) * all_time, (after.time - before.time) * all_versions)

    return min(range(1, len(marks) - 1), key=gap)
