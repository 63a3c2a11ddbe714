"""Shows where a text has the typed words, as a short list of plain pieces."""

from collections.abc import Iterable, Iterator
from functools import lru_cache, partial
from typing import Final, NamedTuple

from zkv.documents.meter import each, ordered
from zkv.documents.search.letters import kinds
from zkv.documents.search.table import MARK
from zkv.documents.search.typed import TypedText
from zkv.documents.search.vocabulary import pieces_with
from zkv.documents.search.words import Run, runs
from zkv.documents.text.words import Word

_CUT: Final = "\u2026"
_CACHED_WORDS: Final = 20_000
_CONTEXT_SHARE: Final = 3  # a third of the spare characters comes before the matches
_WORD_CHARACTERS: Final = 20  # a cut moves this far to reach a space


class ExcerptPiece(NamedTuple):
    """A piece of an excerpt. `text` is plain text, never markup, and `is_match` says that the search has found it."""

    text: str
    is_match: bool


class _Match(NamedTuple):
    """Characters of a text that stand for the typed word with this number."""

    start: int
    end: int
    word: int


class Excerpts:
    """Makes the excerpts of one search. Each has at most `length` characters of its text."""

    def __init__(self, typed: TypedText, length: int) -> None:
        self._length = length
        self._letters = [[one.word.term for one in run.parts] for run in typed.runs if run.is_unspaced]
        self._clauses_of = lru_cache(_CACHED_WORDS)(partial(_selecting, typed))

    def of(self, texts: Iterable[str], language: str) -> list[ExcerptPiece]:
        """Return the passage with the most typed words among all texts, or else the beginning of the first text."""
        passages = [(text, *self._best(self._matches(text, language))) for text in texts if text]
        if not passages:
            return []
        text, matches, first, _ = max(passages, key=lambda passage: passage[-1])
        start, end = self._window(text, matches[first:])
        pieces = _pieces(text, start, end, matches)
        return [*[ExcerptPiece(_CUT, False)] * (start > 0), *pieces, *[ExcerptPiece(_CUT, False)] * (end < len(text))]

    def _matches(self, text: str, language: str) -> list[_Match]:
        return ordered(
            [
                _Match(at + start, at + end, word)
                for at, piece in pieces_with(text, language, self._clauses_of)
                for run in runs(piece, language)
                for start, end, word in (self._among_letters(run) if run.is_unspaced else self._among_words(run))
            ]
        )

    def _among_words(self, run: Run) -> list[_Match]:
        """A joined word counts only for those typed words that none of the parts has."""
        parts, joined = (
            [_Match(one.start, one.end, word) for one in each(some) for word in self._clauses_of(one.word)]
            for some in (run.parts, run.joined)
        )
        known = {one.word for one in parts}
        return [*parts, *[one for one in joined if one.word not in known]]

    def _among_letters(self, run: Run) -> Iterator[_Match]:
        letters = [one.word.term for one in each(run.parts)]
        for number, (*first, last) in enumerate(self._letters):
            for at in each(range(len(first), len(letters))):
                if letters[at].startswith(last) and letters[at - len(first) : at] == first:
                    yield _Match(run.parts[at - len(first)].start, run.parts[at].end, ~number)

    def _best(self, matches: list[_Match]) -> tuple[list[_Match], int, int]:
        """Return the matches, the place of the one that begins the best passage, and its number of different words."""
        best, most, first = 0, 0, 0
        latest: dict[int, int] = {}  # the place of the last match of each word
        for place, match in enumerate(each(matches)):
            latest[match.word] = place
            while first < place and match.end - matches[first].start > self._length:
                first += 1
            within = [one for one in latest.values() if one >= first]
            if len(within) > most:
                best, most = min(within), len(within)
        return matches, best, most

    def _window(self, text: str, matches: list[_Match]) -> tuple[int, int]:
        """Return the bounds of an excerpt that has the first matches, as many as fit."""
        low = matches[0].start if matches else 0
        high = max([one.end for one in each(matches) if one.end - low <= self._length], default=low)
        start = max(0, min(low - (self._length - (high - low)) // _CONTEXT_SHARE, len(text) - self._length))
        start = _cut(text, range(start, low + 1)) if start else 0
        end = start + self._length
        return start, _cut(text, range(end, max(high - 1, start), -1)) if end < len(text) else len(text)


def _selecting(typed: TypedText, word: Word) -> list[int]:
    return [number for number, clause in enumerate(typed.clauses) if clause.selects(word)]


def _cut(text: str, places: range) -> int:
    """Return the first of the places that is beside a space, if it is near, or else the first that no mark follows."""
    before = places.step > 0  # the space stays outside of the excerpt
    spaces = (at for at in places[:_WORD_CHARACTERS] if text[at - before].isspace())
    return next(spaces, next((at for at in places if kinds(text[at]) != MARK), places[0]))


def _pieces(text: str, start: int, end: int, matches: list[_Match]) -> list[ExcerptPiece]:
    bounds = [start]  # of pieces that are no match and a match in turns
    for match in each(matches):
        low, high = max(match.start, start), min(match.end, end)
        if low < high and len(bounds) > 1 and low <= bounds[-1]:
            bounds[-1] = max(bounds[-1], high)
        elif low < high:
            bounds += low, high
    spans = enumerate(zip(bounds, [*bounds[1:], end], strict=True))
    return [ExcerptPiece(text[low:high], place % 2 == 1) for place, (low, high) in spans if low < high]
