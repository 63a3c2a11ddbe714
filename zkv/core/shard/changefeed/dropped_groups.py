"""Which key groups have lost changes, so that a feed of the others keeps its position (rule 36).

A leader whose shard has such a feed logs the drops of the main sequence, each with the last version of every key group
in it. The replicas keep these in the record `kd`. They drop changes by themselves only at 1.5 times the history's size.
"""

from collections.abc import Iterable, Mapping
from operator import itemgetter

import msgspec

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.changefeed.records import DROPPED_GROUPS_RECORD, KeptPart, encode, has_all, version_at
from zkv.core.shard.changefeed.selection import Selection
from zkv.core.shard.changefeed.sequence import fewer_parts, joined_parts, raised_parts
from zkv.core.shard.metadata import ShardMetadata


class _Record(Message, frozen=True, gc=False):
    parts: tuple[KeptPart, ...] = ()
    groups: tuple[bytes, ...] = ()  # sorted
    versions: tuple[int, ...] = ()


_decode = msgspec.msgpack.Decoder(_Record).decode


class DroppedGroups:
    """For each key group, the last version that the main sequence has dropped.

    Invariant: if a dropped change is above the version that `parts` has for its key, its group is listed with that
    version or a later one. A split copies the record, which stays true because the versions of a key only rise.
    """

    def __init__(self, metadata: ShardMetadata) -> None:
        self._metadata = metadata
        stored = metadata.get(DROPPED_GROUPS_RECORD)
        self._record = _Record() if stored is None else _decode(stored)

    @property
    def is_kept(self) -> bool:
        """Whether the shard has this record."""
        return bool(self._record.parts)

    def spares(self, selection: Selection, position: bytes) -> bool:
        """Whether it is certain that no change of the selection from `position` on was dropped."""
        record, version = self._record, version_at(position)
        if not self.is_kept or not all(has_all(record.parts, *span, position) for span in selection.spans()):
            return False
        places = [place for span in selection.places_in(record.groups) for place in span]
        return not any(record.versions[place] >= version and selection.meets(record.groups[place]) for place in places)

    def begin(self, parts: tuple[KeptPart, ...]) -> None:
        """Begin the record in a shard whose main sequence has these parts."""
        self._put(parts, ())

    def end(self) -> None:
        """Delete the record."""
        self._metadata.delete(DROPPED_GROUPS_RECORD)
        self._record = _Record()

    def add(self, groups: Iterable[tuple[bytes, int]]) -> None:
        """Add the groups of changes that are being dropped, each with its last version."""
        self._put(self._record.parts, [*_listed(self._record), *groups])

    def give_up(self, version: int) -> None:
        """Note that changes of unknown groups were dropped, up to this version."""
        if any(part.dropped < version for part in self._record.parts):
            self._put(raised_parts(self._record.parts, version), _listed(self._record))

    def merge(
        self, at: bytes, metadata: Mapping[bytes, bytes], own: tuple[KeptPart, ...], other: tuple[KeptPart, ...]
    ) -> None:
        """Add the record of a merged shard. `own` and `other` are the parts of the two main sequences."""
        stored = metadata.get(DROPPED_GROUPS_RECORD)
        if stored is not None or self.is_kept:
            theirs = _Record() if stored is None else _decode(stored)
            parts = fewer_parts(joined_parts(self._record.parts or own, theirs.parts or other, at))
            self._put(parts, [*_listed(self._record), *_listed(theirs)])

    def _put(self, parts: tuple[KeptPart, ...], groups: Iterable[tuple[bytes, int]]) -> None:
        listed, unlisted = newest_groups(groups)
        parts = raised_parts(parts, unlisted)
        lowest = min([part.dropped for part in parts])
        listed = sorted([one for one in listed if one[1] > lowest])
        self._record = _Record(parts, tuple([group for group, _ in listed]), tuple([last for _, last in listed]))
        self._metadata.put(DROPPED_GROUPS_RECORD, encode(self._record))


def newest_groups(groups: Iterable[tuple[bytes, int]]) -> tuple[list[tuple[bytes, int]], int]:
    """Return the groups with the highest versions that fit into the record, and the highest other version, or 0."""
    listed: dict[bytes, int] = {}
    size = 0
    for group, version in sorted(groups, key=itemgetter(1, 0), reverse=True):
        if group not in listed:
            size += len(group) + 8
            if size > limits.DROPPED_GROUPS_BYTES:
                return list(listed.items()), version
            listed[group] = version
    return list(listed.items()), 0


def _listed(record: _Record) -> list[tuple[bytes, int]]:
    return list(zip(record.groups, record.versions, strict=True))
