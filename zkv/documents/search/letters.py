"""Normalizes words, for case, compatibility forms, ignorable characters and accents, by the pinned table alone."""

from itertools import groupby
from typing import Final

from zkv.documents.meter import each, ordered, tick
from zkv.documents.search.table import table
from zkv.documents.values.translations import Translation

_TICK_CHARACTERS: Final = 16 * 1024
_KINDS: Final = Translation(lambda one: table().kind_of(one))
_FOLDS: Final = Translation(lambda one: table().folds.get(one, one))
_BARE: Final = Translation(lambda one: table().bare.get(one, one))
_WITHOUT_LOOSE_ACCENTS: Final = Translation(lambda one: one if table().bare.get(one, one) else "")
# Hangul composes by arithmetic: The Unicode Standard, section 3.12
_SYLLABLES: Final = range(0xAC00, 0xD7A4)
_LEADS: Final = range(0x1100, 0x1113)
_VOWELS: Final = range(0x1161, 0x1176)
_TAILS: Final = range(0x11A8, 0x11C3)
_PER_VOWEL: Final = len(_TAILS) + 1


def kinds(text: str) -> str:
    """Return the kind of each character of the text: see `table`."""
    return _translated(text, _KINDS)


def folded(text: str) -> str:
    """Return the text without case, compatibility forms and ignorable characters. Its marks are apart from letters."""
    return _translated(text, _FOLDS)


def lower(word: str, language: str) -> str:
    """Return the word as a stemmer needs it: `folded`, and with only those accents that compose with their letter."""
    if language == "turkish":
        word = word.replace("I\u0307", "i").replace("I", "\u0131")
    word = folded(word)
    if word.isascii() or table().classes.keys().isdisjoint(each(word)):
        return word
    return _translated(_composed(word), _WITHOUT_LOOSE_ACCENTS)


def bare(word: str) -> str:
    """Return a result of `lower` without accents. It keeps the marks that tell words apart."""
    return word if word.isascii() else _translated(word, _BARE)


def _translated(text: str, translation: Translation) -> str:
    if len(text) <= _TICK_CHARACTERS:
        return text.translate(translation)
    parts = []
    for start in range(0, len(text), _TICK_CHARACTERS):
        tick()
        parts.append(text[start : start + _TICK_CHARACTERS].translate(translation))
    return "".join(parts)


def _composed(word: str) -> str:
    """Return the normal form NFC of a decomposed word: Unicode Standard Annex 15."""
    classes = table().classes
    in_order: list[str] = []
    for are_marks, some in groupby(each(word), lambda one: classes.get(one, 0) > 0):
        characters = list(some)
        in_order += ordered(characters, classes.get) if are_marks else characters
    result: list[str] = []
    base, between = -1, -1  # the place of the last character of class 0, and the greatest class after it
    for one in each(in_order):
        own = classes.get(one, 0)
        if base >= 0 and between < own and (both := _composition(result[base], one)):
            result[base] = both
        else:
            base, between = (base, own) if own else (len(result), -1)
            result.append(one)
    return "".join(result)


def _composition(base: str, mark: str) -> str | None:
    first, second = ord(base), ord(mark)
    if first in _LEADS and second in _VOWELS:
        return chr(_SYLLABLES[(_LEADS.index(first) * len(_VOWELS) + _VOWELS.index(second)) * _PER_VOWEL])
    if second in _TAILS and first in _SYLLABLES[::_PER_VOWEL]:
        return chr(first + _TAILS.index(second) + 1)
    return table().compositions.get(base + mark)
