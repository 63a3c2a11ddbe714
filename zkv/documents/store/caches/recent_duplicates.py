"""Remembers where the inserts of transactions should not assume that their keys are new."""

from collections.abc import Callable
from typing import Final

from zkv.documents.store.layout.keys import collection_id_of

_RECENT_MS: Final = 10_000
_COLLECTIONS_MAX: Final = 256


class RecentDuplicates:
    """The collections in which a client's transactions have met duplicate keys. A read costs less than a repetition."""

    def __init__(self) -> None:
        self._seen_ms: dict[bytes, int] = {}

    def add(self, key: bytes, now_ms: int) -> None:
        """Note that an insert has found this key to exist."""
        if len(self._seen_ms) >= _COLLECTIONS_MAX:
            self._seen_ms = {}
        self._seen_ms[collection_id_of(key)] = now_ms

    def has_any_beside(self, key: bytes, now_ms: Callable[[], int]) -> bool:
        """Whether the collection of this key has had a duplicate recently."""
        seen_ms = self._seen_ms.get(collection_id_of(key))
        return seen_ms is not None and abs(now_ms() - seen_ms) < _RECENT_MS
