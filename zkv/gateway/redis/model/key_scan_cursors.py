"""The cursors of SCAN. They work on any gateway, and are small enough to stay exact as doubles.

The lowest 14 bits of a cursor are a hash slot. A reply usually ends with the last key of a slot, and then the other
bits are 0. If a reply ends within a slot, they hold a digest of the next key. A gateway remembers the keys of its
recent cursors, and searches the slot for the key of any other cursor. If that key is gone, the scan begins the slot
again.

A scan must also end in a slot whose keys come and go, so its replies grow while it makes no headway. They grow steeply
at each setback: when the scan begins the slot again, or finds keys beyond what was the slot's last key. The cursor
counts these setbacks. New keys can also keep arriving before a last key that stays, as the jobs of a queue do. So
replies also grow slowly with the number of keys that were returned from the slot, and by one key each time that the key
of a cursor is gone.
"""

from bisect import bisect_left
from collections.abc import Sequence
from hashlib import blake2b
from typing import Final

from zkv.core.formats.redis import is_same_redis_slot
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.key_listing import KeyListing, last_row_key, list_keys, listed_keys
from zkv.gateway.redis.model.key_names import ALL_NAMES, ListedKey, Names
from zkv.gateway.redis.model.row_store import Rows
from zkv.gateway.redis.model.scan_places import LATEST, KeyPage, Place
from zkv.gateway.redis.protocol import limits
from zkv.limits import TALLY_ROWS_MAX
from zkv.net import machine

# The least keys of a reply, by the number of setbacks; after one more, a reply has the rest of the slot.
_LEAST_KEYS: Final = (0, 100, 1_000, 5_000)
_DIGESTS: Final = 2**53 // (r.SLOTS * len(_LEAST_KEYS))
_PASSED_PER_KEY: Final = 5_000  # replies grow by one key for so many keys that were returned from the slot
_SAMPLED: Final = -2  # in place of a cursor: where the last sample of a slot has ended


async def next_keys(rows: Rows, database: int, cursor: int, names: Names, count: int) -> KeyPage:
    """Read about `count` keys from a cursor on, for one reply of SCAN."""
    is_selective = (names.prefix or names.part) and len(names.slots) > 1
    if is_selective and cursor < r.SLOTS and (page := await _whole_slots(rows, database, cursor, names, count)):
        return page
    place = await find_place(rows, database, cursor, names)
    listed = await list_keys(rows, database, names, place.row_key, keys_needed(place, count), _reply_keys(place, count))
    page = cut_page(listed, place, names, count)
    rows.places.returned(database, page)
    return page


async def _whole_slots(rows: Rows, database: int, slot: int, names: Names, count: int) -> KeyPage | None:
    """Let the nodes select the keys of a reply, from the start of a slot to that of a later one.

    They pass `count` rows, but at least one step's, unless they find `count` keys before. Returns None if they stop
    within the first slot.
    """
    position, end = names.first_from(r.slot_prefix(slot)), names.end_in(names.slots[-1])
    count, passed, found = min(count, limits.SCAN_KEYS), 0, list[tuple[bytes, bytes]]()
    first = None if position is None else names.slot_from(position)
    while position is not None and len(found) < count and passed < max(count, TALLY_ROWS_MAX):
        limit = min(count - len(found) + 1, limits.SCAN_ROWS_MAX)  # the last key's slot is read again
        step = await rows.selected_rows(database, position, end, names.row_key_part, limit)
        found += [(key, row) for key, _, row in step.rows]
        passed, position = passed + step.passed, step.position and names.first_from(step.position)
    following = None if position is None else names.slot_from(position)
    if following is None:
        return KeyPage(listed_keys(found))
    if following == first:
        return None
    start = r.slot_prefix(following)
    return KeyPage(listed_keys(found[: bisect_left(found, (start,))]), following, Place(start))


def keys_needed(place: Place, count: int) -> int:
    """Return how many keys `cut_page` needs to find the end of a reply.

    Fewer suffice if no further keys exist, or if a new slot begins after the keys of the reply.
    """
    return _reply_keys(place, count) + limits.SCAN_EXTRA_KEYS + 1


def _reply_keys(place: Place, count: int) -> int:
    return max(min(count, limits.SCAN_KEYS), _LEAST_KEYS[place.setbacks], place.least, place.passed // _PASSED_PER_KEY)


def cut_page(listed: Sequence[ListedKey], place: Place, names: Names, count: int) -> KeyPage:
    """Cut one reply from the listed keys, and compute its cursor, which is 0 if no keys follow.

    The reply normally has `count` keys, at most SCAN_KEYS, but `place` can demand more. It gets a few further keys if
    it then ends with the last key of a slot.
    """
    least = _reply_keys(place, count)
    ends = (
        at for at in range(least, len(listed)) if not is_same_redis_slot(listed[at - 1].row_key, listed[at].row_key)
    )
    stop = next(ends, None)
    if stop is None and len(listed) < keys_needed(place, count):
        return KeyPage(listed)
    shown, row_key = listed[: stop or least], listed[stop or least].row_key
    slot = names.slot_from(row_key)
    if slot is None:
        return KeyPage(shown)
    if shown[-1].row_key < names.start_in(slot):
        return KeyPage(shown, slot, Place(r.slot_prefix(slot)))
    is_same_slot = place.row_key.startswith(r.slot_prefix(slot))
    passed = place.passed + len(shown) + _PASSED_PER_KEY * (shown[0].row_key != place.row_key)
    following = Place(row_key, place.setbacks, place.last, passed=passed) if is_same_slot else Place(row_key)
    return KeyPage(shown, slot + r.SLOTS * (following.setbacks + len(_LEAST_KEYS) * _digest(row_key)), following)


def _digest(row_key: bytes) -> int:
    return 1 + int.from_bytes(blake2b(row_key, digest_size=8).digest(), "big") % (_DIGESTS - 1)


def slot_place(cursor: int) -> Place | None:
    """Return the place of a cursor that names the start of a hash slot, or None if it names a key within a slot."""
    return Place(r.slot_prefix(cursor)) if cursor < r.SLOTS else None


async def find_place(rows: Rows, database: int, cursor: int, names: Names) -> Place:
    """Return the place at which a cursor of SCAN continues, with the least size of the next reply.

    For an unknown cursor within a slot, it searches the slot for the cursor's key. If that key is gone, the place is
    the start of the slot.
    """
    if (place := slot_place(cursor)) is not None:
        return place
    rest, slot = divmod(cursor, r.SLOTS)
    (digest, setbacks), names = divmod(rest, len(_LEAST_KEYS)), names.in_slot(slot)
    found = rows.places.get(database, slot, cursor) or await _search(rows, database, names, slot, digest)
    row_key, _, last, _, passed = found or Place(r.slot_prefix(slot))
    if not last or row_key > last:
        setbacks += found is None or bool(last)
        last = await last_row_key(rows, database, names, slot)
    if setbacks < len(_LEAST_KEYS):
        return Place(row_key, setbacks, last, passed=passed)
    remaining = sum([len(page) async for page in KeyListing(database, names, row_key).pages(rows)])
    return Place(row_key, setbacks - 1, last, 2 * remaining)


async def _search(rows: Rows, database: int, names: Names, slot: int, digest: int) -> Place | None:
    """Return the place of the key with this digest in a slot, or None if the slot has no such key.

    The search begins at this gateway's last cursor in the slot: a scan that alternates between gateways is just beyond
    it.
    """
    latest = rows.places.get(database, slot, LATEST)
    for start in [*([latest] if latest else []), Place(b"")]:
        async for page in KeyListing(database, names, start.row_key).pages(rows):
            if found := [one.row_key for one in page if _digest(one.row_key) == digest]:
                return Place(found[0], last=start.last, passed=start.passed)
            if latest and start is not latest and page and page[-1].row_key >= latest.row_key:
                break
    return None


async def sample_keys(rows: Rows, database: int) -> list[bytes]:
    """Return some keys from a random slot on, for RANDOMKEY.

    In a slot with many keys, each sample continues after the last one, so that each key can be picked.
    """
    count, start = limits.SAMPLED_KEYS, r.slot_prefix(int(machine.random() * r.SLOTS))
    listed = await _read_around(rows, database, ALL_NAMES, start, count)
    if len(listed) == count and (slot := ALL_NAMES.slot_from(listed[-1].row_key)) is not None:
        before = [one for one in listed if not one.row_key.startswith(r.slot_prefix(slot))]
        if (ended := rows.places.get(database, slot, _SAMPLED)) is not None:
            names = ALL_NAMES.in_slot(slot)
            listed = before + await _read_around(rows, database, names, ended.row_key, count - len(before))
        if len(listed) > len(before):
            rows.places.add(database, slot, _SAMPLED, Place(listed[-1].row_key + b"\0"))
    return [one.name for one in listed if one.kind]


async def _read_around(rows: Rows, database: int, names: Names, start: bytes, count: int) -> list[ListedKey]:
    """List `count` keys from `start` on, and wrap around to the first keys after the last."""
    listed = await list_keys(rows, database, names, start, count)
    return listed + [one for one in await list_keys(rows, database, names, b"", count - len(listed)) if one[0] < start]
