"""Random members of a collection, the options of scans, and the pages of HSCAN, SSCAN and ZSCAN."""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from zkv.documents.meter import each
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.model.collection_scan_cursors import next_items
from zkv.gateway.redis.model.collections import Collection
from zkv.gateway.redis.model.key_names import ListedKey
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.model.tree_writes import PagedList
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.patterns import Glob, compile_glob
from zkv.gateway.redis.protocol.replies import SYNTAX_ERROR, RedisError, Reply, above_limit

_SCAN_ITEMS: Final = 10
_SCANNED_WHOLE_BYTES: Final = 64 * 1024


def sample[T](items: PagedList[T] | list[T] | None, count: int, random: Callable[[], float]) -> list[T]:
    """Pick `count` different items at random, or all if there are fewer. Raises RedisError above a limit.

    A negative `count` picks exactly `-count` items, which can repeat. Without items, the result is empty.
    """
    if -count > n.INT_MAX // 2:
        raise RedisError("ERR value is out of range")
    if not items:
        return []
    length = len(items)
    if -count > limits.RANDOM_MEMBERS_MAX:
        raise above_limit("the count", limits.RANDOM_MEMBERS_MAX, "repeating members")
    everything = [*items] if 4 * abs(count) >= length else None
    if count < 0:
        places = [int(random() * length) for _ in each(range(-count))]
    else:
        places, swapped = [], dict[int, int]()
        for place in each(range(min(count, length))):
            other = place + int(random() * (length - place))
            places.append(swapped.get(other, other))
            swapped[other] = swapped.get(place, place)
    return together(items.__getitem__, places) if everything is None else [everything[one] for one in places]


def sample_live(value: Collection, count: int, random: Callable[[], float]) -> list[Any]:
    """Pick items as `sample` does, but skip the expired fields that a hash still stores."""
    items, drawn = value.scanned, count
    if len(value) == len(items):
        return sample(items, count, random)
    while 4 * abs(drawn) < min(len(items), limits.RANDOM_MEMBERS_MAX):
        if len(chosen := value.live(sample(items, drawn, random))) >= abs(count):
            return chosen[: abs(count)]
        drawn *= 2
    return sample(value.live(items), count, random)


class ScanOptions(NamedTuple):
    """The arguments of a scan. `length`: its COUNT. `kind`: the TYPE of SCAN; empty: any."""

    cursor: int
    pattern: Glob
    length: int
    kind: str

    def selects(self, key: ListedKey) -> bool:
        """Whether SCAN returns this key: it exists, has the wanted type, and matches the pattern."""
        return key.kind != "" and self.kind in ("", key.kind) and self.pattern.fullmatch(key.name)


def scan_options(cursor: bytes, words: Sequence[bytes], *, has_type: bool = False) -> ScanOptions:
    """Parse the cursor of a scan, MATCH, COUNT (default 10), and with `has_type` TYPE. Raises RedisError."""
    start = n.unsigned(cursor, "ERR invalid cursor")
    options, pattern, count, kind = Options(words), compile_glob(b"*"), _SCAN_ITEMS, ""
    while options:
        word = options.word()
        if word == "MATCH":
            pattern = compile_glob(options.value())
        elif word == "TYPE" and has_type:
            kind = options.value().decode("latin-1").lower()
        elif word != "COUNT" or (count := n.integer(options.value())) < 1:
            raise RedisError(SYNTAX_ERROR)
    return ScanOptions(start, pattern, count, kind)


def scan_page(
    value: Collection | None,
    cursor: bytes,
    words: Sequence[bytes],
    shown: Callable[[Any], Sequence[bytes]],
) -> Reply:
    """Return one reply of HSCAN, SSCAN or ZSCAN: the next cursor, and the items read that are live and fit MATCH.

    It reads whole leaves with at least COUNT items, or up to the end. A small collection is read whole, whatever the
    cursor. `shown` converts an item to its part of the reply, which begins with the member.
    """
    start, pattern, count, _ = scan_options(cursor, words)
    if value is None:
        return [b"0", []]
    if len(value.scanned) <= limits.SCANNED_WHOLE_ITEMS and value.size <= _SCANNED_WHOLE_BYTES:
        items, following = value.scanned_whole(), 0
    else:
        items, following = next_items(value, start, count)
    found = [reply for item in each(value.live(items)) if pattern.fullmatch((reply := shown(item))[0])]
    return [b"%d" % following, [one for reply in found for one in reply]]
