"""Splits text into words, and makes terms of them.

Stored entries depend on all rules here. So they use Unicode 3.2, which each version of Python has unchanged.
"""

import re
from collections.abc import Iterator
from functools import cache, lru_cache
from typing import Final, NamedTuple
from unicodedata import ucd_3_2_0 as unicode

from zkv.documents.meter import tick
from zkv.documents.text.languages import stemmer, stop_words
from zkv.documents.values.translations import Translation

# Unicode's properties White_Space, Dash, Hyphen, Pattern_Syntax, Quotation_Mark and Terminal_Punctuation, without '
_DELIMITERS: Final = (
    r"\t-\r -&(-/:-@\[-^`{-~\x85\xa0-\xa7\xa9\xab-\xae\xb0\xb1\xb6\xbb\xbf\xd7\xf7\u037e\u0387\u0589\u058a\u05be\u05c3"
    r"\u060c\u061b\u061f\u06d4\u0700-\u070a\u070c\u07f8\u07f9\u0830-\u083e\u085e\u0964\u0965\u0e5a\u0e5b\u0f08"
    r"\u0f0d-\u0f12\u104a\u104b\u1361-\u1368\u1400\u166d\u166e\u1680\u16eb-\u16ed\u1735\u1736\u17d4-\u17d6\u17da"
    r"\u1802-\u1806\u1808\u1809\u1944\u1945\u2000-\u200a\u2010-\u2029\u202f-\u203e\u2041-\u2053\u2055-\u205f\u207b"
    r"\u208b\u2190-\u245f\u2500-\u2775\u2794-\u2bff\u2e00-\u2e7f\u3000-\u3003\u3008-\u3020\u3030\u30a0\u30fb\ufd3e"
    r"\ufd3f\ufe31\ufe32\ufe41-\ufe46\ufe50-\ufe52\ufe54-\ufe58\ufe63\uff01\uff02\uff07\uff0c-\uff0e\uff1a\uff1b\uff1f"
    r"\uff61-\uff65"
)
_DIACRITICS: Final = (
    r"[\^`\xa8\xaf\xb4\xb7\xb8\u02b0-\u034e\u0350-\u0357\u035d-\u0362\u0374\u0375\u037a\u0384\u0385\u0483-\u0487"
    r"\u0591-\u05a1\u05a3-\u05bd\u05bf\u05c1\u05c2\u05c4\u064b-\u0652\u0657\u0658\u093c\u094d\u0e47-\u0e4c"
    r"\u1dc4-\u1dcf\u3099-\u309c\u30fc\ufe20-\ufe2f]"
)
_TICK_WORDS: Final = 256
_TICK_CHARACTERS: Final = 16 * 1024
_CACHED_LENGTH: Final = 40  # of a word
STEMMED_LENGTH: Final = 1_000  # a longer word is its own stem: a stemmer cannot pause


class Sensitivity(NamedTuple):
    """Whether a search distinguishes case and diacritics. The terms in an index distinguish neither."""

    case: bool = False
    diacritics: bool = False


INSENSITIVE: Final = Sensitivity()


class Word(NamedTuple):
    """A word of a text. Its `spelling` is in lower case and without diacritics, like its `term`, but not stemmed."""

    term: str
    spelling: str
    is_stop_word: bool


def _lower_character(character: str) -> str:
    lower = next((one for one in (character.casefold(), character.lower()) if len(one) == 1), character)
    return character if "Cn" in (unicode.category(character), unicode.category(lower)) else lower


def _bare_character(character: str) -> str:
    parts = unicode.normalize("NFD", character)
    bare = unicode.normalize("NFC", re.sub(_DIACRITICS, "", parts))
    return bare if len(bare) <= 1 and unicode.normalize("NFD", bare) != parts else character


_LOWER: Final = Translation(_lower_character)
_BARE: Final = Translation(_bare_character)
# What people type for the letters that have no separate diacritic. `I` is left of a dotted one. Terms keep them all.
PLAIN: Final = str.maketrans({"ß": "ss", "æ": "ae", "œ": "oe", "ø": "o", "ł": "l", "đ": "d", "\u0131": "i", "I": "i"})
_TURKISH: Final = str.maketrans("I\u0130", "\u0131i")


def terms(
    text: str, language: str, sensitivity: Sensitivity = INSENSITIVE, *, all_words: bool = False
) -> Iterator[str]:
    """Yield the term of each word: its stem, in lower case and without diacritics unless `sensitivity` keeps them.

    Stop words are skipped, except with `all_words`.
    """
    return (one.term for one in words(text, language, sensitivity) if all_words or not one.is_stop_word)


def words(text: str, language: str, sensitivity: Sensitivity = INSENSITIVE) -> Iterator[Word]:
    """Yield all words of the text in their order."""
    for place, found in enumerate(_words(is_english=language == "english").finditer(text)):
        if not place % _TICK_WORDS:
            tick()
        word = found[0]
        yield (_cached_word if len(word) <= _CACHED_LENGTH else _word)(word, language, sensitivity)


def ends_within_word(text: str, language: str) -> bool:
    """Return whether a further letter would continue the last word of the text."""
    return _words(is_english=language == "english").match(text[-1:]) is not None


def parts_of(word: str) -> list[str]:
    """Split a word at its apostrophes, and leave out a possessive `s`. Only English words can have an apostrophe."""
    parts = [part for part in word.split("'") if part]
    return parts[:-1] if parts[1:] and parts[-1] in ("s", "S") else parts


def without_apostrophes(text: str, language: str) -> str:
    """Replace each word by its `parts_of`, for both kinds of apostrophe. Drop stop words like `can't` beside others.

    An index has `O'Brien` as one word, but two words if the apostrophe is typographic. The parts find both.
    """
    pattern = _words(is_english=language == "english")

    def replaced(found: re.Match[str]) -> str:
        word = found[0].strip("'")
        return "" if "'" in word and word.lower() in stop_words(language) else " ".join(parts_of(word))

    result = pattern.sub(replaced, text.replace("\u2019", "'"))
    return result if pattern.search(result) else text.replace("'", " ")


def spells_stop_word(spelling: str, language: str, *, is_prefix: bool) -> bool:
    """Return whether this is the spelling of a stop word, or with `is_prefix` its beginning."""
    return spelling in _stop_spellings(language, is_prefix=is_prefix)


def comparable(text: str, language: str, sensitivity: Sensitivity) -> str:
    """Return the text in lower case and without diacritics, except for what `sensitivity` distinguishes."""
    parts = []
    for start in range(0, len(text), _TICK_CHARACTERS):
        tick()
        part = text[start : start + _TICK_CHARACTERS]
        part = part if sensitivity.case else _lower(part, language)
        parts.append(part if sensitivity.diacritics else part.translate(_BARE))
    return "".join(parts)


@cache
def _words(*, is_english: bool) -> re.Pattern[str]:
    return re.compile(f"[^{_DELIMITERS}]+" if is_english else f"[^'{_DELIMITERS}]+")


@cache
def _stop_spellings(language: str, *, is_prefix: bool) -> frozenset[str]:
    whole = [_spelling(word) for word in stop_words(language)]
    return frozenset([word[: end + 1] for word in whole for end in range(len(word))] if is_prefix else whole)


def _spelling(lower: str) -> str:
    return lower.translate(_BARE).translate(PLAIN)


def _word(word: str, language: str, sensitivity: Sensitivity) -> Word:
    if len(word) > STEMMED_LENGTH:
        term = comparable(word, language, sensitivity)
        return Word(term, term.translate(PLAIN), False)
    lower = _lower(word, language)
    stem = stemmer(language)(word if sensitivity.case else lower)
    term = stem if sensitivity.diacritics else stem.translate(_BARE)
    return Word(term, _spelling(lower), lower in stop_words(language))


_cached_word: Final = lru_cache(maxsize=20_000)(_word)


def _lower(text: str, language: str) -> str:
    return (text.translate(_TURKISH) if language == "turkish" else text).translate(_LOWER)
