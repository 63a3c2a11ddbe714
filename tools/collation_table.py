"""Writes the table of the built-in collations from Unicode's files.

    python -m tools.collation_table /usr/share/unicode

The directory has the files of Debian's packages unicode-cldr-core 41 and unicode-data 15. Stored indexes depend on each
weight: a table with other weights needs a new `table.VERSION`. `zkv.documents.collation.table` describes the format.
"""

import gzip
import json
import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from zkv.documents.collation import table

TARGET: Final = Path(table.__file__).with_name(table.FILE)
_COMMON: Final = b"\x05"  # the weight of a letter without an accent, or in lower case
_WITHOUT_CASE: Final = 0x3F  # the other bits of a tertiary weight serve the options caseFirst and caseLevel
_LAST_PRIMARIES: Final = 0xEF  # the first byte of U+FFFD and U+FFFF, which sort after the unassigned characters
# MongoDB has the order of Unicode 8. In it, each of these characters is a letter of its own, after the other one.
_LETTERS_OF_UNICODE_8: Final = {
    "\u1086": "\ua9e5",
    "\u166d": "\u1aad",
    "\u1d98": "\u0285",
    "\u31ac": "\u31b1",
    "\ua75b": "\uab46",
    "\ua9b5": "\ua9bb",
    "\U00010a32": "\U00010a31",
    "\U000111c9": "\U000111c7",
    "\U0001b001": "\u30e6",
}


class Element(NamedTuple):
    """A collation element. The primary weight is in the form of a key, the others are as in CLDR's file."""

    primary: str
    secondary: bytes
    tertiary: bytes


def generate(directory: Path) -> bytes:
    """Return the content of the table's file."""
    lines = (directory / "cldr/common/uca/FractionalUCA.txt").read_text(encoding="utf-8").splitlines()
    ideographs = "".join(dict.fromkeys(_ideographs(lines)))
    elements = _mappings(lines, ideographs)
    elements |= _as_in_unicode_8(elements)
    rows = [line.split(";") for line in (directory / "UnicodeData.txt").read_text(encoding="utf-8").splitlines()]
    known = {character: row for row in rows if (character := chr(int(row[0], 16))) in elements}
    parts = {one: _text(row[5]) for one, row in known.items() if row[5] and "<" not in row[5]}
    weights = _weights({text: some for text, some in elements.items() if parts.keys().isdisjoint(text)})
    content = {
        "weights": weights,
        "ideographs": list(_runs(map(ord, ideographs))),
        "decompositions": {one: _decomposed(one, parts) for one in parts},
        "classes": {one: int(row[3]) for one, row in known.items() if row[3] != "0"},
        "digits": {one: row[6] for one, row in known.items() if row[2] == "Nd"},
    }
    text = json.dumps(content, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    return gzip.compress(text.encode(), mtime=0)


def _text(codes: str) -> str:
    return "".join(chr(int(code, 16)) for code in codes.split())


def _decomposed(character: str, parts: Mapping[str, str]) -> str:
    return "".join(_decomposed(one, parts) for one in parts[character]) if character in parts else character


def _ideographs(lines: Iterable[str]) -> Iterator[str]:
    """Yield the Han characters in the order of radicals and strokes."""
    for line in lines:
        if found := re.fullmatch(r"\[radical [^:]+:(.+)\]", line):
            for first, last in re.findall("(.)(?:-(.))?", found[1]):
                yield from map(chr, range(ord(first), ord(last or first) + 1))


def _runs(codes: Iterable[int]) -> Iterator[int]:
    """Yield the first code and the length of each run of consecutive codes."""
    first, *others = codes
    length = 1
    for code in others:
        if code != first + length:
            yield from (first, length)
            first, length = code, 0
        length += 1
    yield from (first, length)


def _mappings(lines: Iterable[str], ideographs: str) -> dict[str, list[Element]]:
    """The elements of each character and contraction. A character that depends on a prefix forms one with it."""
    own: dict[tuple[str, str], list[Element]] = {}
    for line in lines:
        found = re.match(r"(?:([0-9A-F]+) \| )?([0-9A-F ]+);\s*([^#]+)", line)
        if found and not found[2].startswith(("FDD0 ", "FDD1 ")):  # these mark the beginnings of scripts
            elements = [_element(one, ideographs) for one in re.findall(r"\[(.*?)\]", found[3])]
            own[_text(found[1] or ""), _text(found[2])] = elements
    return {prefix + text: own.get(("", prefix), []) + elements for (prefix, text), elements in own.items()}


def _as_in_unicode_8(elements: Mapping[str, list[Element]]) -> dict[str, list[Element]]:
    """The elements of the characters that later versions have moved, or made equal to other ones."""
    changed = {
        letter: [Element(elements[before][0].primary + table.AFTER, _COMMON, _COMMON)]
        for letter, before in _LETTERS_OF_UNICODE_8.items()
    }
    for variant, tertiary in (("\u1de3", b"\x10"), ("\ua75a", b"\x20")):  # of the r rotunda
        changed[variant] = [changed["\ua75b"][0]._replace(tertiary=tertiary)]
    for letter in "\ua784\ua785":  # the insular s is a long s
        changed[letter] = [elements[letter][0]._replace(secondary=elements["\u017f"][0].secondary)]
    for letter in "\u0675\u0676\u0677\u0678\ufbdd":  # the high hamza follows its letter
        changed[letter] = elements[letter][::-1]
    return changed


def _element(text: str, ideographs: str) -> Element:
    first, *others = (part.strip() for part in text.split(","))
    secondary, tertiary = map(bytes.fromhex, [_COMMON.hex()] * (2 - len(others)) + others)
    if first.startswith("U+"):
        primary = table.ideograph_weight(ideographs.index(_text(first[2:])))
    else:
        weight = bytes.fromhex(first)
        primary = (table.LAST if weight[:1] == bytes([_LAST_PRIMARIES]) else "") + weight.decode("latin-1")
    return Element(primary, secondary, bytes(byte & _WITHOUT_CASE for byte in tertiary))


def _weights(elements: Mapping[str, list[Element]]) -> dict[str, str]:
    """The three levels of each text. One character stands for each secondary or tertiary weight.

    Tertiary weights are compared only between elements that are otherwise equal, so each such group has its own ranks.
    """
    groups: dict[tuple[str, bytes], set[bytes]] = defaultdict(lambda: {_COMMON})
    for one in (one for some in elements.values() for one in some if one.secondary):
        groups[one[:2]].add(one.tertiary)
    secondaries = sorted({secondary for _, secondary in groups})
    assert secondaries[0] == _COMMON
    base = ord(table.COMMON)

    def levels(some: list[Element]) -> str:
        some = [one for one in some if one.secondary]
        primary = "".join(one.primary for one in some)
        secondary = "".join(chr(base + secondaries.index(one.secondary)) for one in some)
        # Every second rank stays free for the letters of a language.
        tertiary = "".join(chr(base + 2 * sorted(groups[one[:2]]).index(one.tertiary)) for one in some)
        return table.SEPARATOR.join((primary, secondary, tertiary))

    return {text: levels(some) for text, some in elements.items()}


if __name__ == "__main__":
    TARGET.write_bytes(generate(Path(sys.argv[1])))
