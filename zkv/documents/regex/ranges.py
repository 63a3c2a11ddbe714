"""Sets of characters as ranges of code points: their complement, their other cases, and Unicode's categories."""

import bisect
import functools
import re
import unicodedata
from collections.abc import Iterable
from typing import Final

from zkv.documents.meter import each

Ranges = list[tuple[int, int]]  # first and last code point; ascending, with gaps between them
LAST: Final = 0x10FFFF
_LAST_CASED: Final = 0x1FFFF
_PLANE: Final = 0x10000


def between(ends: str) -> Ranges:
    """Return the ranges whose first and last characters are given in pairs, such as "09az"."""
    return joined(zip(map(ord, ends[::2]), map(ord, ends[1::2]), strict=True))


def joined(ranges: Iterable[tuple[int, int]]) -> Ranges:
    """Return the union of ranges."""
    result: Ranges = []
    for first, last in sorted(ranges):
        if result and first <= result[-1][1] + 1:
            result[-1] = (result[-1][0], max(last, result[-1][1]))
        else:
            result.append((first, last))
    return result


def complement(ranges: Ranges) -> Ranges:
    """Return the ranges of all code points that the given ranges do not contain."""
    gaps = zip([0, *(last + 1 for _, last in ranges)], [*(first - 1 for first, _ in ranges), LAST], strict=True)
    return [(first, last) for first, last in gaps if first <= last]


def with_cases(ranges: Ranges) -> Ranges:
    """Return the characters, and those that differ from one of them only in case."""
    codes, cases = _cases()
    found = [codes[bisect.bisect_left(codes, first) : bisect.bisect_right(codes, last)] for first, last in ranges]
    return joined([*ranges, *((other, other) for some in found for code in some for other in cases[code])])


@functools.cache
def _cases() -> tuple[list[int], dict[int, list[int]]]:
    """Return the sorted characters that have other cases, and all cases of each.

    As in PCRE, a character never equals a sequence of two, as the German sharp s would equal "ss".
    """
    groups: dict[str, list[int]] = {}
    for character in map(chr, each(range(_LAST_CASED))):
        folded = character.casefold() if len(character.casefold()) == 1 else character.lower()
        if folded != character and len(folded) == 1:
            groups.setdefault(folded, [ord(folded)]).append(ord(character))
    cases = {code: group for group in groups.values() for code in group}
    return sorted(cases), cases


@functools.cache
def categories() -> dict[str, Ranges]:
    """Return the ranges of each general category of Unicode, by its lower-case name, such as "lu" or "l"."""
    found: dict[str, Ranges] = {}
    start, current = 0, unicodedata.category("\0")
    for code in each(range(LAST + 2)):
        name = unicodedata.category(chr(code)) if code <= LAST else ""
        if name != current:
            for key in (current.lower(), current[0].lower()):
                found.setdefault(key, []).append((start, code - 1))
            start, current = code, name
    found["l&"] = found["lc"] = found["lu"] + found["ll"] + found["lt"]
    return {"any": [(0, LAST)], **{name: joined(ranges) for name, ranges in found.items()}}


def class_source(ranges: Ranges) -> tuple[str, int]:
    """Return the set as Python's `re` writes it, and the work to compile it, counted in ranges."""
    if not ranges or ranges == [(0, LAST)]:
        return ("(?s:.)" if ranges else r"[^\s\S]"), 0
    # `re` goes through each character of the first plane that a class names.
    is_negated = _width(ranges) > _PLANE // 2
    named = complement(ranges) if is_negated else ranges
    parts = [re.escape(chr(first)) + (f"-{re.escape(chr(last))}" if last > first else "") for first, last in named]
    work = len(named) + _width(named) // 64 + (30 if named[-1][1] > 0xFF else 0)
    return f"[{'^' if is_negated else ''}{''.join(parts)}]", work


def _width(ranges: Ranges) -> int:
    return sum(min(last + 1, _PLANE) - first for first, last in ranges if first < _PLANE)
