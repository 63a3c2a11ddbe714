"""Which documents an index lookup has found last, so that the next one reads them in the same round trip.

What is here can be old. So the index is always read too, and only if it names the same documents, they are used.
"""

from collections.abc import Sequence

from zkv.documents.store import limits


class RecentEntries:
    """The encoded `_id`s by the range of keys that was read."""

    def __init__(self) -> None:
        self._found: dict[tuple[bytes, bytes], tuple[bytes, ...]] = {}

    def find(self, lookup: tuple[bytes, bytes]) -> tuple[bytes, ...]:
        """The documents that the lookup has found last; none: unknown."""
        return self._found.get(lookup, ())

    def learn(self, lookup: tuple[bytes, bytes], ids: Sequence[bytes]) -> None:
        """Keep what a lookup has found, if it is little."""
        self._found.pop(lookup, None)
        if 0 < len(ids) <= limits.CACHED_LOOKUP_IDS:
            self._found[lookup] = tuple(ids)
            if len(self._found) > limits.CACHED_LOOKUPS:
                del self._found[next(iter(self._found))]
