"""Commands on positions. They are members of a sorted set whose score is a geohash of 52 bits."""

from collections.abc import Iterable, Sequence
from itertools import chain, pairwise
from math import asin, cos, degrees, floor, inf, isfinite, pi, radians, sin, sqrt
from typing import Final, NamedTuple

from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Context, command, first_key, two_keys
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.commands.sorted_set_ranges import store
from zkv.gateway.redis.commands.sorted_sets import zadd
from zkv.gateway.redis.model.collections import SortedSet
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import NULL_ARRAY, SYNTAX_ERROR, RedisError, Reply

_BITS: Final = 26
_SCORES: Final = 1 << 2 * _BITS
_LONGITUDE: Final = (-180.0, 180.0)
_LATITUDE: Final = (-85.05112878, 85.05112878)
_RADIUS_M: Final = 6372797.560856
_UNITS_M: Final = {b"m": 1.0, b"km": 1_000.0, b"ft": 0.3048, b"mi": 1609.34}
_ALPHABET: Final = b"0123456789bcdefghjkmnpqrstuvwxyz"
_DETAILS: Final = ("WITHDIST", "WITHHASH", "WITHCOORD")


class Place(NamedTuple):
    """A position on the earth, in degrees."""

    longitude: float
    latitude: float


def _encode(place: Place, latitudes: tuple[float, float] = _LATITUDE) -> int:
    x = int((place.longitude + 180) / 360 * (1 << _BITS))
    y = int((place.latitude - latitudes[0]) / (latitudes[1] - latitudes[0]) * (1 << _BITS))
    return _interleaved(x, y)


def _interleaved(x: int, y: int) -> int:
    return sum([((x >> bit & 1) << 1 | (y >> bit & 1)) << 2 * bit for bit in range(_BITS + 1)])


def _decode(score: float) -> Place:
    bits = int(score) if isfinite(score) else 0
    x = sum([(bits >> 2 * bit + 1 & 1) << bit for bit in range(_BITS + 1)])
    y = sum([(bits >> 2 * bit & 1) << bit for bit in range(_BITS + 1)])
    return Place(_middle(x, _LONGITUDE), _middle(y, _LATITUDE))


def _middle(cell: int, limits: tuple[float, float]) -> float:
    """Return the middle, in degrees, of cell number `cell` on the axis from `limits`, rounded as Redis does."""
    low, size = limits[0], limits[1] - limits[0]
    return min((low + cell / (1 << _BITS) * size + (low + (cell + 1) / (1 << _BITS) * size)) / 2, limits[1])


def _distance_m(one: Place, other: Place) -> float:
    latitude, other_latitude = radians(one.latitude), radians(other.latitude)
    u = sin((other_latitude - latitude) / 2)
    v = sin((radians(other.longitude) - radians(one.longitude)) / 2)
    return 2 * _RADIUS_M * asin(min(sqrt(u * u + cos(latitude) * cos(other_latitude) * v * v), 1.0))


def _place(longitude: bytes, latitude: bytes) -> Place:
    place = Place(n.number(longitude), n.number(latitude))
    if not (_LONGITUDE[0] <= place.longitude <= _LONGITUDE[1] and _LATITUDE[0] <= place.latitude <= _LATITUDE[1]):
        raise RedisError(f"ERR invalid longitude,latitude pair {place.longitude:f},{place.latitude:f}")
    return place


def _unit(text: bytes) -> float:
    if text.lower() not in _UNITS_M:
        raise RedisError("ERR unsupported unit provided. please use M, KM, FT, MI")
    return _UNITS_M[text.lower()]


@command("geoadd", -5, first_key, "Add members with their positions", right=WRITE)
def geoadd(c: Context, key: bytes, *words: bytes) -> Reply:
    """GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]"""
    at = 0
    while at < len(words) and words[at].upper() in (b"NX", b"XX", b"CH"):
        at += 1
    rest = words[at:]
    if not rest or len(rest) % 3 or {b"NX", b"XX"} <= {word.upper() for word in words[:at]}:
        raise RedisError(SYNTAX_ERROR)
    pairs: list[bytes] = []
    for longitude, latitude, member in zip(rest[::3], rest[1::3], rest[2::3], strict=True):
        pairs += [b"%d" % _encode(_place(longitude, latitude)), member]
    return zadd(c, key, *words[:at], *pairs)


def _places(c: Context, key: bytes, members: Sequence[bytes]) -> list[Place | None]:
    value = c.read(key, SortedSet)
    scores = [None] * len(members) if value is None else together(value.score, members)
    return [None if score is None else _decode(score) for score in scores]


@command("geopos", -2, first_key, "Read the positions of members", right=READ)
def geopos(c: Context, key: bytes, *members: bytes) -> Reply:
    """GEOPOS key [member ...]"""
    return [NULL_ARRAY if place is None else _coordinates(place) for place in _places(c, key, members)]


def _coordinates(place: Place) -> Reply:
    return list(place)


@command("geodist", -4, first_key, "Measure the distance between two members", right=READ)
def geodist(c: Context, key: bytes, one: bytes, other: bytes, *unit: bytes) -> Reply:
    """GEODIST key member member [M | KM | FT | MI]"""
    if len(unit) > 1:
        raise RedisError(SYNTAX_ERROR)
    unit_m = _unit(unit[0]) if unit else 1.0
    first, second = _places(c, key, (one, other))
    return None if first is None or second is None else b"%.4f" % (_distance_m(first, second) / unit_m)


@command("geohash", -2, first_key, "Read positions as geohash strings", right=READ)
def geohash(c: Context, key: bytes, *members: bytes) -> Reply:
    """GEOHASH key [member ...]"""
    return [None if place is None else _standard_hash(place) for place in _places(c, key, members)]


def _standard_hash(place: Place) -> bytes:
    bits = _encode(place, (-90.0, 90.0))
    return b"".join([_ALPHABET[digit : digit + 1] for digit in [bits >> 47 - 5 * i & 31 for i in range(10)]]) + b"0"


class Area(NamedTuple):
    """The area of a search: a box, or a circle whose radius is `width_m` and whose `height_m` is None.

    `unit_m` is the unit of the distances in the reply.
    """

    width_m: float
    height_m: float | None
    unit_m: float

    def distance_m(self, centre: Place, place: Place) -> float | None:
        """The distance from the centre, or None for a place outside the area."""
        distance = _distance_m(centre, place)
        if self.height_m is None:
            return distance if distance <= self.width_m else None
        north = _distance_m(Place(place.longitude, centre.latitude), place)
        east = _distance_m(Place(centre.longitude, place.latitude), place)
        return distance if north <= self.height_m / 2 and east <= self.width_m / 2 else None


class Search(NamedTuple):
    """Where to search, and what to do with the members.

    `limit` 0 means all members. `flags` has the options without a value, and `target` is the key of STORE.
    """

    centre: Place
    area: Area
    order: str
    limit: int
    flags: frozenset[str]
    target: bytes | None


def _circle(options: Options) -> Area:
    radius, unit = options.value(), options.value()
    width = n.number(radius, "ERR need numeric radius")
    if width < 0:
        raise RedisError("ERR radius cannot be negative")
    return Area(width * _unit(unit), None, _unit(unit))


def _box(options: Options) -> Area:
    first, second, unit = options.value(), options.value(), options.value()
    width, height = n.number(first, "ERR need numeric width"), n.number(second, "ERR need numeric height")
    if width < 0 or height < 0:
        raise RedisError("ERR height or width cannot be negative")
    return Area(width * _unit(unit), height * _unit(unit), _unit(unit))


def _member_place(c: Context, key: bytes, member: bytes) -> Place:
    (place,) = _places(c, key, [member])
    if place is None and c.read(key, SortedSet) is not None:
        raise RedisError("ERR could not decode requested zset member")
    return place or Place(0.0, 0.0)  # without the key, nothing will be found


def _parse(
    c: Context, name: str, key: bytes, options: Options, centre: Place | None = None, target: bytes | None = None
) -> Search:
    """Parse the options of GEOSEARCH, or with a `centre` those of GEORADIUS. Raises RedisError.

    FROMMEMBER reads the position of its member from `key`. `target` is the key of GEOSEARCHSTORE.
    """
    area = None if centre is None else _circle(options)
    order, limit = "", 0
    flags: set[str] = set()
    while options:
        word = options.word()
        if word == "FROMMEMBER" and centre is None:
            centre = _member_place(c, key, options.value())
        elif word == "FROMLONLAT" and centre is None:
            centre = _place(options.value(), options.value())
        elif word in ("BYRADIUS", "BYBOX") and area is None:
            area = _circle(options) if word == "BYRADIUS" else _box(options)
        elif word in ("ASC", "DESC"):
            order = word
        elif word == "COUNT":
            limit = options.integer()
            if limit < 1:
                raise RedisError("ERR COUNT must be > 0")
        elif word in ("STORE", "STOREDIST") and name == "GEORADIUS":
            target, flags = options.value(), flags - {"STOREDIST"} | {word}
        elif word in (*_DETAILS, "ANY") or (word == "STOREDIST" and name == "GEOSEARCHSTORE"):
            flags.add(word)
        else:
            raise RedisError(SYNTAX_ERROR)
    if target is not None and not flags.isdisjoint(_DETAILS):
        what = "STORE option in GEORADIUS" if name == "GEORADIUS" else name
        raise RedisError(f"ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
    if centre is None:
        raise RedisError(f"ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}")
    if area is None:
        raise RedisError(f"ERR exactly one of BYRADIUS and BYBOX can be specified for {name}")
    if "ANY" in flags and not limit:
        raise RedisError("ERR the ANY argument requires COUNT argument")
    return Search(centre, area, order, limit, frozenset(flags), target)


Found = tuple[float, float, bytes]  # distance in m, score, member


def _candidates(value: SortedSet, search: Search) -> Iterable[tuple[float, bytes]]:
    """Return the (score, member) pairs that may lie in the search area; the caller must check each distance.

    These are the members in the cells that cover the area, and those whose score is no position, in the order of
    scores.
    """
    cells = [(-inf, 0.0), *_covering_cells(search.centre, search.area), (_SCORES, inf)]
    ranks = together(lambda score: value.by_score.find((score, b""))[0], [one for cell in cells for one in cell])
    ranges = [*zip(ranks[::2], [*ranks[1:-1:2], len(value)], strict=True)]
    if "ANY" in search.flags:
        return chain.from_iterable([value.by_score.walk(*one) for one in ranges])
    return chain.from_iterable(together(lambda one: value.by_score.slice(*one), ranges))


def _covering_cells(centre: Place, area: Area) -> list[tuple[float, float]]:
    """Return the score ranges [low, high) of a few geohash cells that together contain the whole area."""
    is_circle = area.height_m is None
    north = (area.width_m if area.height_m is None else area.height_m / 2) / _RADIUS_M  # radians
    east = min((area.width_m if is_circle else area.width_m / 2) / _RADIUS_M, pi)
    south, top = (
        max(centre.latitude - degrees(north), _LATITUDE[0]),
        min(centre.latitude + degrees(north), _LATITUDE[1]),
    )
    sine = sin(east / 2) / cos(radians(max(abs(south), abs(top), abs(centre.latitude))))  # by the haversine formula
    reach = 180.0 if sine >= 1 else degrees(2 * asin(sine))
    columns = _cell(centre.longitude - reach, _LONGITUDE) - 1, _cell(centre.longitude + reach, _LONGITUDE) + 1
    rows = max(_cell(south, _LATITUDE) - 1, 0), min(_cell(top, _LATITUDE) + 1, (1 << _BITS) - 1)
    shift = max(max(columns[1] - columns[0], rows[1] - rows[0]).bit_length() - 2, 0)
    cells = {
        _interleaved(x % (1 << _BITS - shift), y)
        for x in range(columns[0] >> shift, (columns[1] >> shift) + 1)
        for y in range(rows[0] >> shift, (rows[1] >> shift) + 1)
    }
    return [(cell << 2 * shift, cell + 1 << 2 * shift) for cell in sorted(cells)]


def _cell(degree: float, limits: tuple[float, float]) -> int:
    return floor((degree - limits[0]) / (limits[1] - limits[0]) * (1 << _BITS))


def _find(c: Context, key: bytes, search: Search) -> list[Found]:
    value = c.read(key, SortedSet)
    found: list[Found] = []
    for score, member in _candidates(value, search) if value is not None else ():
        distance = search.area.distance_m(search.centre, _decode(score))
        if distance is not None:
            found.append((distance, score, member))
            if "ANY" in search.flags and len(found) == search.limit:
                break
    if search.order or (search.limit and "ANY" not in search.flags):
        found.sort(key=lambda one: one[0], reverse=search.order == "DESC")
    return found[: search.limit or None]


def _shown(search: Search, found: Sequence[Found]) -> Reply:
    if search.flags.isdisjoint(_DETAILS):
        return [member for _, _, member in found]
    replies: list[Reply] = []
    for distance, score, member in found:
        reply: list[Reply] = [member]
        if "WITHDIST" in search.flags:
            reply.append(b"%.4f" % (distance / search.area.unit_m))
        if "WITHHASH" in search.flags:
            reply.append(int(min(max(score, n.INT_MIN), n.INT_MAX)))
        if "WITHCOORD" in search.flags:
            reply.append(_coordinates(_decode(score)))
        replies.append(reply)
    return replies


def _run(c: Context, key: bytes, search: Search) -> Reply:
    found = _find(c, key, search)
    if search.target is None:
        return _shown(search, found)
    if "STOREDIST" in search.flags:
        return store(c, search.target, [(member, distance / search.area.unit_m) for distance, _, member in found])
    return store(c, search.target, [(member, score) for _, score, member in found])


@command("geosearch", -7, first_key, "Find the members in a circle or a box", right=READ)
def geosearch(c: Context, key: bytes, *words: bytes) -> Reply:
    """GEOSEARCH key FROMMEMBER member | FROMLONLAT x y BYRADIUS radius unit | BYBOX width height unit [options]"""
    c.read(key, SortedSet)
    return _run(c, key, _parse(c, "GEOSEARCH", key, Options(words)))


@command("geosearchstore", -8, two_keys, "Store the members in a circle or a box", right=WRITE)
def geosearchstore(c: Context, target: bytes, key: bytes, *words: bytes) -> Reply:
    """GEOSEARCHSTORE target source, and then as GEOSEARCH [STOREDIST]"""
    c.read(key, SortedSet)
    return _run(c, key, _parse(c, "GEOSEARCHSTORE", key, Options(words), target=target))


def _radius_keys(arguments: Sequence[bytes]) -> Sequence[bytes]:
    stores = [target for word, target in pairwise(arguments[4:]) if word.upper() in (b"STORE", b"STOREDIST")]
    return [*arguments[:1], *stores[-1:]]


@command("georadius", -6, _radius_keys, "Find or store the members near a position", right=WRITE)
def georadius(c: Context, key: bytes, longitude: bytes, latitude: bytes, *words: bytes) -> Reply:
    """GEORADIUS key longitude latitude radius unit [options] [STORE key | STOREDIST key]"""
    c.read(key, SortedSet)
    return _run(c, key, _parse(c, "GEORADIUS", key, Options(words), _place(longitude, latitude)))


@command("georadius_ro", -6, first_key, "Find the members near a position", right=READ)
def georadius_ro(c: Context, key: bytes, longitude: bytes, latitude: bytes, *words: bytes) -> Reply:
    """GEORADIUS_RO key longitude latitude radius unit [options]"""
    c.read(key, SortedSet)
    return _run(c, key, _parse(c, "GEORADIUS_RO", key, Options(words), _place(longitude, latitude)))


@command("georadiusbymember", -5, _radius_keys, "Find or store the members near a member", right=WRITE)
def georadiusbymember(c: Context, key: bytes, member: bytes, *words: bytes) -> Reply:
    """GEORADIUSBYMEMBER key member radius unit [options] [STORE key | STOREDIST key]"""
    return _run(c, key, _parse(c, "GEORADIUS", key, Options(words), _member_place(c, key, member)))


@command("georadiusbymember_ro", -5, first_key, "Find the members near a member", right=READ)
def georadiusbymember_ro(c: Context, key: bytes, member: bytes, *words: bytes) -> Reply:
    """GEORADIUSBYMEMBER_RO key member radius unit [options]"""
    return _run(c, key, _parse(c, "GEORADIUS_RO", key, Options(words), _member_place(c, key, member)))
