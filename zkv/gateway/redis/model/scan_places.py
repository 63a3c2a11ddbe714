"""The places at which cursors of SCAN continue. `key_scan_cursors` finds and encodes them."""

from collections import OrderedDict
from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.key_names import ListedKey
from zkv.gateway.redis.protocol import limits

LATEST: Final = -1  # in place of a cursor: the last one of a slot


class Place(NamedTuple):
    """Where a scan continues, and how large its next reply must be.

    `last` is the last row key that the scan has seen in the slot; empty means unknown. `least` is the least number of
    keys of the next reply. `passed` counts the keys that were returned from the slot, plus _PASSED_PER_KEY for each
    cursor whose key was gone.
    """

    row_key: bytes
    setbacks: int = 0
    last: bytes = b""
    least: int = 0
    passed: int = 0


class Places:
    """Remembers where the recent cursors of one gateway continue. This only saves searches for their keys."""

    def __init__(self) -> None:
        self._places: OrderedDict[tuple[int, int, int], Place] = OrderedDict()

    def get(self, database: int, slot: int, cursor: int) -> Place | None:
        """Return where a cursor of SCAN continues, or None if this gateway does not remember the cursor."""
        return self._places.get((database, slot, cursor))

    def add(self, database: int, slot: int, cursor: int, place: Place) -> None:
        """Remember where a cursor continues, and forget the oldest cursor above SCAN_PLACES_MAX."""
        self._places[database, slot, cursor] = place
        self._places.move_to_end((database, slot, cursor))
        if len(self._places) > limits.SCAN_PLACES_MAX:
            self._places.popitem(last=False)

    def returned(self, database: int, page: "KeyPage") -> None:
        """Remember the place of a cursor that a reply has returned, unless the cursor names the start of a slot."""
        if page.cursor >= r.SLOTS:
            self.add(database, page.cursor % r.SLOTS, page.cursor, page.following)
            self.add(database, page.cursor % r.SLOTS, LATEST, page.following)


class KeyPage(NamedTuple):
    """The keys of one reply of SCAN, its cursor, and the place at which that cursor continues."""

    listed: Sequence[ListedKey]
    cursor: int = 0
    following: Place = Place(b"")
