"""Discards documents by a search in their BSON bytes, which costs much less than decoding them.

A test passes every document that matches the filter, and some that do not. The whole filter follows it.

Suppose that a filter limits the values at a path, and that a missing field does not match. Then a matching document has
a field with the last name of the path, at some depth, that is an array or has such a value. The test searches the bytes
for that field.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from math import inf
from struct import Struct
from types import NoneType
from typing import Any, Final

from bson import Int64, ObjectId

from zkv.documents.meter import each
from zkv.documents.query import Interval, intervals
from zkv.documents.values import order, sort_key

RawTest = Callable[[bytes], bool]
_Check = tuple[Callable[[bytes, int], tuple[Any, ...]], Any, Any]  # reads a value; its least and greatest

_TESTS_MAX: Final = 4  # of the paths of a filter, of the branches of an `$or`, and of the values of a path
_TEXT_BYTES: Final = 100  # that are compared of a string
_INT: Final = Struct("<i").unpack_from
_LONG: Final = Struct("<q").unpack_from
_PADDING: Final = b"\xff" * 8  # with it, bytes that only look like a field also have a value
_TYPES: Final = (*range(1, 20), 0x7F, 0xFF)  # of BSON
_SCALAR_TYPES: Final = {float: 1, str: 2, ObjectId: 7, bool: 8, datetime: 9, NoneType: 10, int: 16, Int64: 18}


def _text(content: bytes, at: int) -> tuple[bytes]:
    """Read the beginning of the BSON string at this offset. UTF-8 bytes sort in the order of their characters."""
    return (content[at + 4 : at + 4 + min(max(_INT(content, at)[0] - 1, 0), _TEXT_BYTES)],)


_READERS: Final[Mapping[int, Mapping[int, Callable[[bytes, int], tuple[Any, ...]]]]] = {  # by rank and type
    order.NUMBER: {0x01: Struct("<d").unpack_from, 0x10: _INT, 0x12: _LONG},
    order.STRING: {0x02: _text},
    order.BOOLEAN: {0x08: Struct("?").unpack_from},
    order.DATE: {0x09: _LONG},
}


def raw_test(spec: Mapping[str, Any], *, takes_bytes: bool = False) -> RawTest | None:
    """Build a test of undecoded BSON that each match of the filter passes, or return None if there is no cheap one.

    Other documents can pass too. The filter must be valid, and must compare strings by their bytes.
    With `takes_bytes`, binary data passes wherever its text would.
    """
    found = [_of_path(path, ranges, takes_bytes) for path, ranges in each(intervals(spec).items())]
    tests = [test for test in found if test is not None][:_TESTS_MAX]
    if len(tests) > 1:
        return lambda content: all(test(content) for test in tests)
    if tests or not 0 < len(spec.get("$or", ())) <= _TESTS_MAX:
        return tests[0] if tests else None
    found = [raw_test(branch, takes_bytes=takes_bytes) for branch in spec["$or"] if "$or" not in branch]
    tests = [test for test in found if test is not None]
    return (lambda content: any(test(content) for test in tests)) if len(tests) == len(spec["$or"]) else None


def or_other_type(test: RawTest, name: str, classes: Sequence[type]) -> RawTest:
    """Widen a test to the documents in which the field `name` is no plain scalar of one of these classes."""
    own = set(map(_SCALAR_TYPES.get, classes))
    other = _with_field(_utf8(name) + b"\0", {kind: None for kind in _TYPES if kind not in own})
    return lambda content: test(content) or other(content)


def or_matching_text(test: RawTest, path: str, patterns: Sequence[str]) -> RawTest:
    """Widen a test to the documents that have an array at the path, or a string that matches one of the patterns."""
    searches = [re.compile(one).search for one in patterns]

    def matches(content: bytes, at: int) -> tuple[bool]:
        text = content[at + 4 : at + 3 + _INT(content, at)[0]].decode(errors="replace")
        return (any(search(text) for search in searches),)

    other = _with_field(_utf8(path.rpartition(".")[2]) + b"\0", {0x02: (matches, True, True), 0x04: None})
    return lambda content: test(content) or other(content)


def _of_path(path: str, ranges: Sequence[Interval], takes_bytes: bool) -> RawTest | None:
    name = path.rpartition(".")[2]
    if 0 < len(ranges) <= _TESTS_MAX and all(
        type(one.low) in (str, ObjectId) and one.low == one.high for one in ranges
    ):
        return _containing([_bson_of(one.low, b"" if takes_bytes else b"\0") for one in ranges])
    keys = [(sort_key(one.low), sort_key(one.high)) for one in each(ranges)]
    if not name or any(low[0] <= order.NULL and high[0] >= order.ABSENT for low, high in keys):
        return None
    checks: dict[int, _Check | None] = dict.fromkeys(_TYPES)  # None: each value of the type passes
    for rank, readers in _READERS.items():
        ends = [_ends(rank, low, high) for low, high in keys if low[0] <= rank <= high[0]]
        if not all(isinstance(end, int | float | bytes) for pair in ends for end in pair):
            continue  # a decimal or NaN
        for kind, read in readers.items():
            if ends:
                checks[kind] = read, min(low for low, _ in ends), max(high for _, high in ends)
            else:
                del checks[kind]
    return _with_field(_utf8(name) + b"\0", checks)


def _ends(rank: int, low: order.SortKey, high: order.SortKey) -> tuple[Any, Any]:
    """Return bounds for the values of the type with this `rank` between the sort keys `low` and `high`.

    The bounds of strings are UTF-8, shortened to _TEXT_BYTES.
    """
    if rank == order.STRING:
        least, greatest = _utf8(low[1]) if low[0] == rank else b"", _utf8(high[1]) if high[0] == rank else b"\xff"
        return least[:_TEXT_BYTES], greatest[:_TEXT_BYTES]
    return low[1] if low[0] == rank else -inf, high[1] if high[0] == rank else inf


def _utf8(text: str) -> bytes:
    return text.encode(errors="surrogatepass")


def _bson_of(value: str | ObjectId, end: bytes) -> bytes:
    return value.binary if isinstance(value, ObjectId) else _utf8(value) + end


def _containing(parts: Sequence[bytes]) -> RawTest:
    first, *others = parts
    if others:
        return lambda content: any(map(content.__contains__, parts))
    return lambda content: content.find(first) >= 0


def _with_field(name: bytes, checks: Mapping[int, _Check | None]) -> RawTest:
    """Build a test of whether undecoded BSON may have a field `name` with a type and a value that `checks` allows.

    The test searches the bytes, so a nested field or a longer name with the same ending can also pass.
    """
    size = len(name)

    def test(content: bytes) -> bool:
        content += _PADDING
        at = content.find(name, 5)
        while at > 0:
            if (kind := content[at - 1]) in checks:
                check = checks[kind]
                if check is None or check[1] <= check[0](content, at + size)[0] <= check[2]:
                    return True
            at = content.find(name, at + 1)
        return False

    return test
