"""The names of keys that one transaction or script has loaded, for KEYS, SCAN, DBSIZE and RANDOMKEY.

The commands run again after each load, so loads must be few. A listing therefore grows by a multiple of its length, and
an execution that asks for many different listings gets all names instead.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final

from zkv.gateway.redis.model.key_listing import KeyListing
from zkv.gateway.redis.model.key_names import ALL_NAMES, ListedKey, Names
from zkv.gateway.redis.model.key_scan_cursors import find_place, sample_keys, slot_place
from zkv.gateway.redis.model.row_store import Rows
from zkv.gateway.redis.model.scan_places import KeyPage, Place, Places
from zkv.gateway.redis.protocol import limits

NAME_BYTES: Final = 128  # the memory of the name of a key, besides its text
_LISTS_MAX: Final = 16
_GROWTH: Final = 3


class MissingNames(Exception):
    """A run needs names of keys. The caller awaits `load`, and then repeats the run."""

    def __init__(self, load: Callable[[Rows], Awaitable[None]]) -> None:
        super().__init__()
        self.load = load


class LoadedNames:
    """What one execution has loaded about the stored keys of one database.

    The methods raise MissingNames for what is not loaded yet. `size` is the memory of the names, in bytes.
    """

    def __init__(self, database: int) -> None:
        self.size = 0
        self._database = database
        self._whole: dict[Names, Mapping[bytes, str]] = {}
        self._lists: list[KeyListing] = []
        self._cursors: dict[int, Place] = {}
        self._places: Places | None = None
        self._sample: Sequence[bytes] | None = None
        self._counts: list[int | None] = []

    def kinds(self, names: Names) -> Mapping[bytes, str]:
        """Return the type of each key at one moment. Raises MissingNames until the keys are loaded.

        The result has all keys of `names`, and perhaps others.
        """
        if names not in self._whole and (ALL_NAMES in self._whole or len(self._whole) == _LISTS_MAX):
            names = ALL_NAMES
        if names not in self._whole:
            raise MissingNames(partial(self._load_whole, names if len(names.slots) == 1 else ALL_NAMES))
        return self._whole[names]

    async def _load_whole(self, names: Names, rows: Rows) -> None:
        found = self._whole[names] = dict(await rows.names(self._database, names))
        self.size += NAME_BYTES * len(found) + sum(map(len, found))

    def count(self) -> int | None:
        """Return the number of keys that the leaders have counted, or None if the database is small enough to list.

        Raises MissingNames until the count is loaded.
        """
        if not self._counts:
            raise MissingNames(self._load_count)
        return self._counts[0]

    async def _load_count(self, rows: Rows) -> None:
        self._counts = [await rows.large_count(self._database)]

    def sample(self) -> Sequence[bytes]:
        """Return the random sample of keys for RANDOMKEY. Raises MissingNames until it is loaded."""
        if self._sample is None:
            raise MissingNames(self._load_sample)
        return self._sample

    async def _load_sample(self, rows: Rows) -> None:
        self._sample = await sample_keys(rows, self._database)

    def place(self, cursor: int, names: Names) -> Place:
        """Return where a cursor of SCAN continues. Raises MissingNames if that must first be looked up."""
        place = slot_place(cursor) or self._cursors.get(cursor)
        if place is None:
            raise MissingNames(partial(self._load_place, cursor, names))
        return place

    async def _load_place(self, cursor: int, names: Names, rows: Rows) -> None:
        self._cursors[cursor] = await find_place(rows, self._database, cursor, names)

    def returned(self, page: KeyPage) -> None:
        """Remember the place of a cursor that a reply has returned."""
        self._cursors.setdefault(page.cursor, page.following)
        if self._places is not None:
            self._places.returned(self._database, page)

    def listed(self, names: Names, start: bytes, count: int) -> list[ListedKey]:
        """Return `count` keys from a row key on, or as many as exist. Raises MissingNames if too few are loaded."""
        found = next((one for one in self._lists if one.names in (names, ALL_NAMES) and one.reaches(start)), None)
        if found is None and len(self._lists) <= _LISTS_MAX:
            is_last = len(self._lists) == _LISTS_MAX
            self._lists.append(KeyListing(self._database, *((ALL_NAMES, b"") if is_last else (names, start))))
        found = found or self._lists[-1]
        listed = found.listed_from(start, count)
        if len(listed) < count and found.end is not None:
            more = max(count - len(listed), min(_GROWTH * len(found.listed), limits.KEYS_MAX))
            raise MissingNames(partial(self._load_listing, found, more))
        return listed

    async def _load_listing(self, found: KeyListing, count: int, rows: Rows) -> None:
        known, self._places = len(found.listed), rows.places
        await found.read(rows, count)
        self.size += sum([NAME_BYTES + len(one.row_key) for one in found.listed[known:]])
