"""The keys of the built-in collations, by the Unicode collation algorithm as ICU applies it.

A key is a string that compares by its code points as its text does in the collation. It has the weights of the letters,
then those of the accents, then those of case and width, as far as the strength regards them.
Stored indexes depend on all rules here: a change needs a new `table.VERSION`.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from typing import Final

from zkv.documents import limits
from zkv.documents.collation.built_in_locales import tailored
from zkv.documents.collation.options import Collation
from zkv.documents.collation.table import COMMON, SEPARATOR, root_table
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import ordered, tick
from zkv.documents.values.translations import Translation

PIECE_CHARACTERS = 4 * 1024  # of a long text, between two ticks

_NUMBERS: Final = "\x0f"  # the primary weight that CLDR keeps for numbers: before all that looks like a digit
_NUMBER_DIGITS: Final = 254  # ICU divides a longer number
_SYLLABLES: Final = range(0xAC00, 0xD7A4)  # of Hangul; a formula gives their two or three letters
_VOWELS, _FINALS = 21, 28
_ABOVE: Final = 230  # the combining class of an accent above its letter
_BARRIER: Final = "\0"  # has no weight, and ends each contraction


def collation_key(text: str, collation: Collation) -> str:
    """Return a string that sorts by code points as `text` does in this built-in collation. Raises DocumentError."""
    order = _order(collation.order)
    if text.isascii() and len(text) <= PIECE_CHARACTERS and not collation.is_numeric:
        primary, *others = (text.translate(level) for level in order.levels[: collation.strength])
    else:
        primary, *others = order.weigh(text, collation)
    # Texts with equal letters have equally many weights of letters on the further levels, so the last ones can go.
    return SEPARATOR.join([primary, *(level.rstrip(COMMON) for level in others)])


class _Order:
    """The root order, or that of a language. `levels` translate characters in the form NFD to their weights."""

    def __init__(self, name: str) -> None:
        self._table = table = root_table()
        self._own = tailored(name, table.weights)
        self._contractions = {text for text in (*table.weights, *self._own) if len(text) > 1}
        self._prefixes = {text[:end] for text in self._contractions for end in range(1, len(text))}
        self.levels = [Translation(partial(self._weight, level)) for level in range(3)]
        self._decompositions = {True: Translation(self._decomposed), False: Translation(self._closed)}
        self._digits = str.maketrans(table.digits)
        marks = _any_of(table.classes)
        following = _any_of({*table.classes, *(text[1] for text in self._contractions)})
        contraction = f"{_any_of(text[0] for text in self._contractions)}(?={following})"
        self._marks = re.compile(f"{marks}{{2,}}")
        self._contraction = re.compile(contraction)
        self._contraction_or_number = re.compile(f"{contraction}|({_any_of(table.digits)}+)")

    def weigh(self, text: str, collation: Collation) -> list[str]:
        """Return the weights of a text, as one string for each level of the collation's strength."""
        text = "".join(piece.translate(self._decompositions[collation.normalizes]) for piece in _pieces(text))
        if collation.normalizes:
            text = self._marks.sub(self._in_canonical_order, text)
        parts: list[list[str]] = [[] for _ in range(collation.strength)]
        for weights in self._parts(text, self._contraction_or_number if collation.is_numeric else self._contraction):
            for level, some in zip(parts, weights, strict=False):
                level.append(some)
        return ["".join(level) for level in parts]

    def _parts(self, text: str, special: re.Pattern[str]) -> Iterator[Iterable[str]]:
        """Yield the weights of each part of the text, as one string for each level.

        A part is a contraction or number that `special` finds, or the characters between them.
        """
        start = 0
        while found := special.search(text, start):
            tick()
            yield from self._plain(text[start : found.start()])
            if found.lastindex:
                yield from _numbers(found[0].translate(self._digits))
                start = found.end()
                continue
            unit, skipped, start = self._longest_unit(text, found.start())
            yield self._weights(unit).split(SEPARATOR)
            if skipped:
                yield from self._parts(skipped, special)
        yield from self._plain(text[start:])

    def _plain(self, text: str) -> Iterator[Iterable[str]]:
        return (map(piece.translate, self.levels) for piece in _pieces(text))

    def _longest_unit(self, text: str, start: int) -> tuple[str, str, int]:
        """Return the longest contraction or the character at `start`, the marks that it skips, and where both end.

        A contraction is a sequence of characters that sorts as one. It can include a later combining mark, unless the
        skipped mark before that one has the same or a higher combining class.
        """
        end = start + 1
        while end < len(text) and text[start : end + 1] in self._contractions:
            end += 1
        unit, classes = text[start:end], self._table.classes
        marks = self._marks.match(text, end) if unit in self._prefixes else None
        if marks is None:
            return unit, "", end
        if unit[0] in classes and len(marks[0]) > limits.TIBETAN_MARKS_MAX:  # each of them could search all others
            what = f"a collation takes at most {limits.TIBETAN_MARKS_MAX} combining marks after the sign U+0F71"
            raise DocumentError(what, Code.BadValue)
        skipped: list[str] = []
        for mark in (mark for piece in _pieces(marks[0]) for mark in piece):
            if unit + mark in self._contractions and (not skipped or classes[skipped[-1]] < classes[mark]):
                unit += mark
            else:
                skipped.append(mark)
        return unit, "".join(skipped), marks.end()

    def _in_canonical_order(self, marks: re.Match[str]) -> str:
        return "".join(ordered(marks[0], self._table.classes.__getitem__))

    def _weights(self, unit: str) -> str:
        return self._own.get(unit) or self._table.weights_of(unit)

    def _weight(self, level: int, character: str) -> str:
        return self._weights(character).split(SEPARATOR)[level]

    def _closed(self, character: str) -> str:
        """Decompose a character for a collation without `normalization`.

        A letter with a built-in accent above is followed by a barrier, so that it forms no contraction with a later
        mark.
        """
        parts = self._decomposed(character)
        classes = self._table.classes
        return parts + _BARRIER if parts[0] not in classes and classes.get(parts[-1]) == _ABOVE else parts

    def _decomposed(self, character: str) -> str:
        if ord(character) not in _SYLLABLES:
            return self._table.decompositions.get(character, character)
        rest, final = divmod(ord(character) - _SYLLABLES.start, _FINALS)
        initial, vowel = divmod(rest, _VOWELS)
        return chr(0x1100 + initial) + chr(0x1161 + vowel) + (chr(0x11A7 + final) if final else "")


_order: Final[Callable[[str], _Order]] = cache(_Order)


def _pieces(text: str) -> Iterator[str]:
    for start in range(0, len(text), PIECE_CHARACTERS):
        tick()
        yield text[start : start + PIECE_CHARACTERS]


def _numbers(digits: str) -> Iterator[Iterable[str]]:
    """Yield the three levels of weights for a run of digits. The length comes first, so longer numbers are greater."""
    for found in re.finditer(f"0*([0-9]{{1,{_NUMBER_DIGITS}}})", digits):
        tick()
        yield _NUMBERS + chr(ord(COMMON) + len(found[1])) + found[1], COMMON, COMMON


def _any_of(characters: Iterable[str]) -> str:
    """Return a regex character class of these characters. Ranges keep it fast for those above U+FFFF."""
    codes = set(map(ord, characters))
    firsts = sorted(code for code in codes if code - 1 not in codes)
    lasts = sorted(code for code in codes if code + 1 not in codes)
    return "[" + "".join(f"\\U{first:08x}-\\U{last:08x}" for first, last in zip(firsts, lasts, strict=True)) + "]"
