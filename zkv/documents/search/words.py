"""Splits a text into the words of `search`. Stored entries depend on all rules here.

Symbols and a change of script separate words, before anything is normalized. The result is a sequence of runs:

    run                                parts                       joined
    a word                             the word                    nothing
    words with hyphens or apostrophes  each word                   each two neighbours as one word, and then all
    letters of a script without spaces each letter with its marks  each two neighbours
    an emoji or another SIGN           nothing                     the sign
"""

import re
from collections.abc import Iterator
from functools import cache, lru_cache
from itertools import pairwise
from typing import Final, NamedTuple

from zkv.documents.meter import each, tick
from zkv.documents.search.letters import bare, folded, kinds, lower
from zkv.documents.search.table import BREAK, DIGIT, FIRST_SCRIPT, JOINER, MARK, SIGN, UNSPACED
from zkv.documents.text.languages import stemmer, stop_words
from zkv.documents.text.words import PLAIN, STEMMED_LENGTH, Word

STOP: Final = "!"  # the term of a stop word is its spelling and this, so that no stem equals it

# These patterns read the kinds of the characters. Digits belong to the word of any script with spaces.
_SCRIPT: Final = f"[{FIRST_SCRIPT}-\uffff]"
_PART: Final = rf"(?={DIGIT}|{_SCRIPT})[{DIGIT}{MARK}]*+(?:(?P<script>{_SCRIPT})(?:(?P=script)|[{DIGIT}{MARK}])*+)?"
_UNSPACED: Final = re.compile(f"{UNSPACED}[{UNSPACED}{MARK}{BREAK}]*+")
_TOKEN: Final = re.compile(f"(?P<part>{_PART})|(?P<unspaced>{_UNSPACED.pattern})|{SIGN}")
_JOINT: Final = re.compile(f"[{JOINER}{BREAK}]{MARK}*")
_LETTER: Final = re.compile(f"{UNSPACED}{MARK}*")
_CACHED_LENGTH: Final = 40  # of a word


class Placed(NamedTuple):
    """A word, and the characters of the original text that it stands for."""

    word: Word
    start: int
    end: int


class Run(NamedTuple):
    """Neighbouring characters that make words together. The table above tells what they are."""

    parts: list[Placed]
    joined: list[Placed]
    is_unspaced: bool = False

    @property
    def indexed(self) -> list[Placed]:
        """The words that an index has. Without spaces, each letter begins exactly one of them."""
        return [*self.joined, self.parts[-1]] if self.is_unspaced else [*self.parts, *self.joined]


def runs(text: str, language: str) -> Iterator[Run]:
    """Yield the runs of a text in their order."""
    known = kinds(text)
    spans: list[tuple[int, int]] = []  # of parts with one joiner between each two
    for token in _TOKEN.finditer(known):
        tick()
        start, end = token.span()
        if spans and not (token["part"] and _JOINT.fullmatch(known, spans[-1][1], start)):
            yield _spaced(text, spans, language)
            spans = []
        if token["part"]:
            spans.append((start, end))
        elif token["unspaced"]:
            yield _unspaced(text, [one.span() for one in _LETTER.finditer(known, start, end)])
        else:
            yield Run([], [Placed(_as_it_is(folded(text[start])), start, end)])
    if spans:
        yield _spaced(text, spans, language)


def whole_word(letters: str, language: str) -> Word:
    """Return the word of a run that has only one part."""
    return _word(lower(letters, language), language)


def unspaced_letters(text: str) -> list[str]:
    """Return the terms of the parts if the text is one run without spaces, and otherwise nothing. This is quicker."""
    known = kinds(text)
    if not _UNSPACED.fullmatch(known):
        return []
    letters = [text[one.start() : one.end()] for one in _LETTER.finditer(known)] if known.strip(UNSPACED) else text
    return [word.term for letter in each(letters) for word in _normal_letters(letter)]


def is_stop_word(word: Word) -> bool:
    """Return whether a word of a run is a stop word. Its field `is_stop_word` is False, because an index has it."""
    return word.term.endswith(STOP)


def is_possessive(run: Run, language: str) -> bool:
    """Return whether the last part is the `s` of `customer's`."""
    return language == "english" and len(run.parts) > 1 and run.parts[-1].word.term == f"s{STOP}"


def is_contraction(run: Run) -> bool:
    """Return whether the run is a stop word of several parts, such as `can't`."""
    return bool(run.joined) and all(is_stop_word(one.word) for one in each(run.indexed))


def _spaced(text: str, spans: list[tuple[int, int]], language: str) -> Run:
    lowers = [lower(text[start:end], language) for start, end in each(spans)]
    if len(spans) == 1:
        return Run([Placed(_word(lowers[0], language), *spans[0])], [])
    elided = [folded(text[end]) == "'" for _, end in each(spans[:-1])]  # whether an apostrophe follows the part
    are_stop_words = all(elided) and "'".join(lowers) in _stop_words(language)

    def placed(first: int, last: int) -> Placed:
        letters = "".join(lowers[first : last + 1])
        is_minor = are_stop_words or (first > 0 and letters == "s" and elided[first - 1])
        return Placed(_stop_word(letters) if is_minor else _word(letters, language), spans[first][0], spans[last][1])

    places = range(len(spans))
    pairs = [placed(*two) for two in pairwise(each(places))] if len(spans) > 2 else []
    return Run([placed(one, one) for one in each(places)], [*pairs, placed(0, places[-1])])


def _unspaced(text: str, spans: list[tuple[int, int]]) -> Run:
    parts = [Placed(word, start, end) for start, end in each(spans) for word in _normal_letters(text[start:end])]
    pairs = [Placed(_as_it_is(a.word.term + b.word.term), a.start, b.end) for a, b in pairwise(each(parts))]
    return Run(parts, pairs, is_unspaced=True)


def _letters(letter: str) -> tuple[Word, ...]:
    """Normalize a letter with its marks. A compatibility form can stand for several letters."""
    normal = bare(lower(letter, ""))
    return tuple([_as_it_is(normal[one.start() : one.end()]) for one in _LETTER.finditer(kinds(normal))])


_cached_letters: Final = lru_cache(maxsize=10_000)(_letters)


def _normal_letters(letter: str) -> tuple[Word, ...]:
    return _cached_letters(letter) if len(letter) <= _CACHED_LENGTH else _letters(letter)


def _word(letters: str, language: str) -> Word:
    if letters in _stop_words(language):
        return _stop_word(letters)
    stem = stemmer(language)(letters) if len(letters) <= STEMMED_LENGTH else letters
    return Word(bare(stem or letters), spelling_of(letters), False)


def _stop_word(letters: str) -> Word:
    spelling = spelling_of(letters)
    return Word(spelling + STOP, spelling, False)


def _as_it_is(letters: str) -> Word:
    return Word(letters, letters, False)


def spelling_of(letters: str) -> str:
    """Return a result of `lower` as it is typed on a keyboard without accents."""
    return letters if letters.isascii() else bare(letters).translate(PLAIN)


@cache
def _stop_words(language: str) -> frozenset[str]:
    return frozenset([lower(word, language) for word in stop_words(language)])
