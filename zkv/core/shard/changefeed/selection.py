"""The keys that a feed of collections wants, and the key groups that can have them."""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from zkv.core.formats.collection_ids import id_of

FEW_PREFIXES: Final = 16


def group_of(key: bytes) -> bytes:
    """Return a key of the table `documents` up to and including its first "/", or the whole key if it has none."""
    return key[: key.find(b"/") + 1] or key


class Selection:
    """The keys [start, end) that have one of the sorted `prefixes`, of which none begins with another.

    If there are `kinds`, a row of a collection must also have one of these letters after its "/".
    """

    def __init__(self, prefixes: Sequence[bytes], start: bytes, end: bytes, kinds: bytes = b"") -> None:
        self.prefixes = prefixes
        self.start = start
        self.end = end
        self._kinds = kinds

    def has(self, key: bytes) -> bool:
        """Whether the feed wants the changes of this key."""
        if key < self.start or b"" < self.end <= key or not _begins_with_any(key, self.prefixes):
            return False
        kind_at = key.find(b"/") + 1
        return not self._kinds or key[kind_at : kind_at + 1] in self._kinds or not id_of(key)

    def meets(self, group: bytes) -> bool:
        """Whether this key group can have a wanted key."""
        if b"" < self.end <= group or group < group_of(self.start):
            return False
        place = bisect_left(self.prefixes, group)
        is_inside = place < len(self.prefixes) and self.prefixes[place].startswith(group)
        return is_inside or (place > 0 and group.startswith(self.prefixes[place - 1]))

    def spans(self) -> list[tuple[bytes, bytes]]:
        """Return a few ranges [start, end) that contain all wanted keys. An `end` of b"" means no end."""
        prefixes = self.prefixes
        pairs = [(one, one) for one in prefixes] if len(prefixes) <= FEW_PREFIXES else [(prefixes[0], prefixes[-1])]
        spans = [(max(first, self.start), earliest(_after(last), self.end)) for first, last in pairs]
        return [(start, end) for start, end in spans if not end or start < end]

    def places_in(self, groups: Sequence[bytes]) -> list[range]:
        """Return the places in a sorted list of key groups at which `meets` can be true."""
        return [
            range(bisect_left(groups, group_of(start)), bisect_left(groups, end) if end else len(groups))
            for start, end in self.spans()
        ]


def earliest(*ends: bytes) -> bytes:
    """Return the lowest of these ends of ranges, of which b"" is the highest."""
    return min(filter(None, ends), default=b"")


def _after(prefix: bytes) -> bytes:
    """As `after_prefix` of the shard map, which a shard must not import."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b""


def _begins_with_any(key: bytes, prefixes: Sequence[bytes]) -> bool:
    place = bisect_right(prefixes, key)
    return place > 0 and key.startswith(prefixes[place - 1])
