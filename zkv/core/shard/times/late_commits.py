"""Records which commits of a shard may have happened long after their commit times (rule 97).

For example, an entry waits a minute for a majority. A stream from a `ping` in that minute must have its writes.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from zkv.core.commit_times import LATE_MS, later_by
from zkv.core.shard.metadata import ShardMetadata

_RECORD: Final = b"D"  # key in the shard metadata
_SPANS_MAX: Final = 64
_NONE: Final = 2**64 - 1  # the earliest time of no commits
_EMPTY: Final = msgspec.msgpack.encode((_NONE, _NONE, []))
_decode = msgspec.msgpack.Decoder(tuple[int, int, list[tuple[int, int]]]).decode


class LateCommits:
    """A check is a tick whose time the leader has learnt from the coordinator after it applied the previous check.

    So the commits before one check have happened by the time of the next one.

    - `_newer` is the earliest time of the commits since the last check, and `_older` of those between the last two.
    - `_spans` has for each late group of commits its earliest time, and the time by which all had happened.
    """

    def __init__(self, metadata: ShardMetadata) -> None:
        self._metadata = metadata
        self._newer, self._older, self._spans = _decode(metadata.get(_RECORD) or _EMPTY)

    @property
    def needs_check(self) -> bool:
        """Whether it is unknown for some commit by when it has happened."""
        return min(self._newer, self._older) != _NONE

    def add(self, time: int) -> None:
        """Note that a commit with this time is being applied."""
        if time < self._newer:
            self._newer = time
            self._store()

    def check(self, time: int) -> None:
        """Apply a check with this time."""
        if self._older < later_by(time, -LATE_MS):
            self._spans.append((self._older, time))
        self._newer, self._older = _NONE, self._newer
        self._store()

    def earliest_after(self, time: int) -> int:
        """Return the earliest time of a late or unchecked commit that may have happened after this time."""
        return min([self._newer, self._older, *[first for first, end in self._spans if end >= time]])

    def merge(self, metadata: Mapping[bytes, bytes]) -> None:
        """Add the commits of a merged shard with these records."""
        if _RECORD in metadata:
            newer, older, spans = _decode(metadata[_RECORD])
            self._newer, self._spans = min(self._newer, newer, older), sorted({*self._spans, *spans})
            self._store()

    def _store(self) -> None:
        while len(self._spans) > _SPANS_MAX:
            firsts, ends = zip(*self._spans[:2], strict=True)
            self._spans[:2] = [(min(firsts), max(ends))]
        self._metadata.put(_RECORD, msgspec.msgpack.encode((self._newer, self._older, self._spans)))
