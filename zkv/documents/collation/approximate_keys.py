"""Computes the keys of an approximate index: one with a built-in collation that records no version of the table.

Some different words have equal keys here, so queries never compare by them. Writes still maintain such an index until
it is rebuilt, so no rule in this module may change.
"""

import re
import unicodedata
from collections.abc import Callable, Mapping
from typing import Final

from zkv.documents.collation.normal_forms import composed, decomposed
from zkv.documents.collation.options import Collation
from zkv.documents.meter import each, tick

_SECONDARY: Final = 2
_TERTIARY: Final = 3
_END: Final = "\1"  # of a part; less than all that follows
_PLAIN: Final = "\2"  # a letter without an accent, or in lower case
_UPPER: Final = "\3"

_PUNCTUATION: Final = (
    "\t\n\v\f\r _-\u2013\u2014,;:!\u00a1?\u00bf.\u00b7'\u2018\u2019\"\u201c\u201d\u00ab\u00bb()[]{}"
    "\u00a7@*/\\&#%`^\u00b0\u00a9+\u00b1\u00f7\u00d7<=>|~$\u00a3\u00a5\u20ac"
)
_DIGITS: Final = 0x50  # punctuation is below, letters are above
_ACCENTS: Final = "\u0301\u0300\u0306\u0302\u030c\u030a\u0308\u030b\u0303\u0307\u0338\u0327\u0328\u0304"  # in order
# Letters that the normal form of Unicode leaves whole.
_WHOLE: Final = str.maketrans(
    {"\u00f8": "o\u0338", "\u00d8": "O\u0338", "\u0142": "l\u0338", "\u0141": "L\u0338", "\u0111": "d\u0338"}
    | {
        "\u0110": "D\u0338",
        "\u00e6": "a\u0359e",
        "\u00c6": "A\u0359E",
        "\u0153": "o\u0359e",
        "\u0152": "O\u0359E",
        "\u00df": "s\u0359s",
    }
)
_SPANISH: Final = str.maketrans({"\u00f1": "n\uffff", "\u00d1": "N\uffff"})  # a letter between n and o
_LETTERS: Final[dict[int, str | None]] = {
    **dict.fromkeys(range(32)),  # control characters do not count, but white space does
    **{ord(sign): chr(place) for place, sign in enumerate(_PUNCTUATION, 2)},
    **{ord("0") + digit: chr(_DIGITS + digit) for digit in range(10)},
    **{ord("A") + place: chr(ord("a") + place) for place in range(26)},
    ord("\u00fe"): "{",  # a letter after z
}
_CASES: Final = {code: _UPPER if chr(code).isupper() else _PLAIN for code in range(128)}
_NUMBER: Final = re.compile("([0-9]+)")
_REST_OF_NUMBER: Final = re.compile("[0-9]*")
PIECE_CHARACTERS = 16 * 1024  # of a long text, between two ticks


def approximate_key(text: str, collation: Collation) -> str:
    """Return the collation key of this string in an approximate index."""
    accents = ""
    if not text.isascii():
        text, accents = _apart(composed(text), is_spanish=collation.order == "es")
    key = _letters(text, is_numeric=collation.is_numeric)
    if collation.strength >= _SECONDARY:
        key += _END + accents
    if collation.strength >= _TERTIARY:
        key += _END + _cases(text)
    return key


def _apart(text: str, *, is_spanish: bool) -> tuple[str, str]:
    """Split a string into its letters without accents, and a string that has the accents of each letter."""
    text = _translated(text, _SPANISH) if is_spanish else text
    letters: list[str] = []
    accents: list[str] = []
    for character in each(decomposed("NFKD", _translated(text, _WHOLE))):
        if unicodedata.combining(character):
            accents.append(chr(ord(_PLAIN) + 1 + _ACCENTS.find(character) % 64))
        else:
            letters.append(character)
            accents.append(_PLAIN)
    return "".join(letters), "".join(accents).rstrip(_PLAIN)


def _letters(text: str, *, is_numeric: bool) -> str:
    if not text.isascii():
        text = text.lower()
    return _in_pieces(text, _with_numbers) if is_numeric else _translated(text, _LETTERS)


def _translated(text: str, table: Mapping[int, str | None]) -> str:
    if len(text) <= PIECE_CHARACTERS:
        return text.translate(table)
    return _in_pieces(text, lambda piece: piece.translate(table))


def _in_pieces(text: str, change: Callable[[str], str]) -> str:
    """Apply `change` to a long text piece by piece, with ticks. No piece ends within a number."""
    parts, start = [], 0
    while len(text) - start > PIECE_CHARACTERS:
        tick()
        rest = _REST_OF_NUMBER.match(text, start + PIECE_CHARACTERS)
        assert rest is not None
        parts.append(change(text[start : rest.end()]))
        start = rest.end()
    return "".join(parts) + change(text[start:])


def _with_numbers(text: str) -> str:
    # The length of a number comes before its digits, so the longer one is greater.
    parts = _NUMBER.split(text)
    parts[1::2] = [chr(_DIGITS) + _length(number.lstrip("0")) + number.lstrip("0") for number in each(parts[1::2])]
    return "".join(part if place % 2 else part.translate(_LETTERS) for place, part in enumerate(each(parts)))


def _length(digits: str) -> str:
    return chr(min(0x100 + len(digits), 0xD7FF))  # the next characters are surrogates


def _cases(text: str) -> str:
    if text.isascii():
        return text.translate(_CASES).rstrip(_PLAIN)
    return "".join(_UPPER if letter.isupper() else _PLAIN for letter in each(text)).rstrip(_PLAIN)
