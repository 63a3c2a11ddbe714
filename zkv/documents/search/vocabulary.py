"""What `search` knows of a document: its words with their scores, and their order. Stored entries depend on both.

A score follows MongoDB's formula, with the length of the text as `$text` counts it. So both rules give most words the
same score, and an index has one entry for both.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from itertools import batched, chain
from operator import add, itemgetter
from typing import Final, NamedTuple

from zkv.documents.meter import each, tick
from zkv.documents.search.letters import folded
from zkv.documents.search.words import STOP, Run, is_stop_word, runs, unspaced_letters, whole_word
from zkv.documents.text import words as text_words
from zkv.documents.text.fields import Text, Vocabulary, term_scores
from zkv.documents.text.words import Word

_STOP_WORD_FACTOR: Final = 1 / 32
# No word of either rule goes across these signs and spaces. So the pieces between them can be read alone.
_PIECE: Final = re.compile(r"[^\t-\r -&(-,./:-@\[-^`{-~\u3000-\u3002\u300c-\u300f\uff01\uff0c\uff1a\uff1f]+")
_SPACED: Final = bytes([one if _PIECE.match(chr(one)) else ord(" ") for one in range(256)])
_MAY_BE_CODE: Final = re.compile(r"(?<!\S)[a-z]*+[^\sa-z]\S*", re.ASCII)
_TICK_CHARACTERS: Final = 16 * 1024
_TICK_PIECES: Final = 1_024
_START_LETTERS: Final = 2
_FOCUSED_CHARACTERS: Final = 64 * 1024  # of all texts that a `Focus` remembers
_CACHED_LENGTH: Final = 40  # of a piece
_CACHED_TERMS: Final = 50_000  # for each language; a piece counts as one more


class _Piece(NamedTuple):
    """What a few neighbouring characters add to their text. `terms` has each occurrence.

    `agrees`: apart from the stop words, `$text` finds the same terms and length. `of_text` has its terms.
    `start`: the first letters of all terms and spellings. It is empty if they differ, or if the sequences are empty.
    """

    terms: tuple[str, ...]
    words: tuple[Word, ...]
    length: int
    sequences: tuple[str, str, str]
    agrees: bool = False
    start: str = ""
    of_text: Sequence[str] = ()


_GAP: Final = _Piece((), (), 0, (" \n", " \n", " \n"))


class _Pieces(dict[str, _Piece]):
    """Reads pieces of one language on demand, and remembers the short ones."""

    def __init__(self, language: str) -> None:
        self._language = language
        self._terms = 0

    def __missing__(self, piece: str) -> _Piece:
        word = whole_word(piece, self._language) if piece.isascii() and piece.isalpha() else None
        if word is not None and self._language == "english":  # both rules make the same term of it
            of_text = [] if is_stop_word(word) else [word.term]
        else:
            of_text = [one.term for one in text_words.words(piece, self._language) if not one.is_stop_word]
        if word is not None:  # a shortcut for most pieces
            terms, words, length, spelled = [word.term], {word}, len(of_text), f" {word.spelling}"
            in_order = f" {word.term.removesuffix(STOP)}", spelled, spelled
        elif letters := unspaced_letters(piece):  # and one for most of Chinese, Japanese, Korean and Thai
            terms = [*map(add, letters, each(letters[1:])), letters[-1]]
            words = {Word(term, term, False) for term in each(terms)}
            length, spelled = len(of_text) + len(letters) - 1, " ".join(["", *letters])
            in_order = spelled, spelled, spelled
        else:
            found = list(runs(piece, self._language))
            terms, words, length, in_order = [], set(), len(of_text), sequences(found)
            for run in each(found):
                indexed = [one.word for one in each(run.indexed)]
                words.update(indexed)
                terms += [one.term for one in indexed] if run.is_unspaced else _counted(run)
                length += len(run.joined) if run.is_unspaced else 0
        agrees = length == len(of_text) and of_text == [term for term in terms if term[-1] != STOP]
        starts = _starts(each(words))
        start = starts.pop() if len(starts) == 1 and in_order[0] else ""
        result = _Piece(tuple(terms), tuple(words), length, in_order, agrees, start, tuple(of_text))
        if len(piece) <= _CACHED_LENGTH:
            self._terms += len(terms) + 1
            if self._terms > _CACHED_TERMS:
                self.clear()
                self._terms = len(terms) + 1
            self[piece] = result
        return result


_pieces_of: Final = cache(_Pieces)


class Focus:
    """Skips the pieces of a text that surely lack the typed `words`, because they begin with two other letters.

    For these words, `vocabulary` and `line` tell the same as without a focus, and sooner. `prefixes` has those that can
    stand for longer ones. The first texts are remembered, because a search reads each for its score and for its line.
    """

    def __init__(self, words: Iterable[Word], prefixes: Iterable[Word]) -> None:
        self._starts = {"", *_starts(words)}
        self._needs_all = any(len(one) < _START_LETTERS for one in _starts(prefixes))
        self._known: dict[Text, list[list[_Piece]]] = {}
        self._characters = 0

    def vocabulary(self, texts: Sequence[Text]) -> Vocabulary:
        """Return the needed part of the `search_vocabulary`. It is all if `dying` is needed, and so also `died`."""
        found, starts = read_texts(texts, self)[0], self._starts
        needed = _starts([one for one in each(found.words) if one.spelling[:_START_LETTERS] in starts])
        return found if self._needs_all or needed <= starts else search_vocabulary(texts)

    def batches(self, text: Text) -> Iterable[list[_Piece]]:
        """Return the pieces of the text, with one gap for each stretch of skipped ones."""
        if (known := self._known.get(text)) is not None:
            return known
        found = _batches(text) if self._needs_all else map(self._narrowed, _batches(text))
        self._characters += len(text.content) + _CACHED_LENGTH
        return found if self._characters > _FOCUSED_CHARACTERS else self._known.setdefault(text, list(found))

    def _narrowed(self, pieces: list[_Piece]) -> list[_Piece]:
        kept: list[_Piece] = []
        starts, length, last = self._starts, 0, None
        for one in pieces:
            if one.start in starts:
                kept.append(last := one)
            else:
                length += one.length
                if last is not _GAP:
                    kept.append(last := _GAP)
        return [*kept, _Piece((), (), length, ("", "", ""))]


def search_vocabulary(texts: Iterable[Text]) -> Vocabulary:
    """Find the words in the texts of a document, and the scores of their terms. Stop words count, but little."""
    return read_texts(texts)[0]


def read_texts(texts: Iterable[Text], focus: Focus | None = None) -> tuple[Vocabulary, bool]:
    """Return the `search_vocabulary`, and whether `$text` surely has just its scores, without those of stop words."""
    agrees = True
    scores: dict[str, float] = {}
    found: set[Word] = set()
    for text in texts:
        counts: Counter[str] = Counter()
        length = 0
        for pieces in focus.batches(text) if focus else _batches(text):
            terms, words, lengths, _, agreements, _, _ = zip(*pieces, strict=True)
            counts.update(chain.from_iterable(terms))
            found.update(*words)
            length += sum(lengths)
            agrees = agrees and all(agreements)
        for term, score in term_scores(text, counts, length):
            scores[term] = scores.get(term, 0.0) + (score * _STOP_WORD_FACTOR if term[-1] == STOP else score)
    return Vocabulary(scores, found), agrees


def scores_of_text(texts: Iterable[Text]) -> dict[str, float]:
    """Return the scores of `$text`. This is quicker than its `vocabulary`, once `read_texts` has read the pieces."""
    scores: dict[str, float] = {}
    for text in texts:
        counts: Counter[str] = Counter()
        for pieces in _batches(text):
            counts.update([term for one in pieces for term in one.of_text])
        for term, score in term_scores(text, counts, counts.total()):
            scores[term] = scores.get(term, 0.0) + score
    return scores


def line(texts: Iterable[Text], focus: Focus | None = None, *, with_codes: bool = True) -> str:
    """Return what decides how close a document is to any typed text, as one string for tests of substrings.

    It has the `sequences` of each text, and after a tab, `with_codes`, the `folded` words that have signs or digits.
    """
    found: list[str] = []
    codes: list[str] = []
    for text in texts:
        pieces = focus.batches(text) if focus else _batches(text)
        batches = [list(map("".join, zip(*map(itemgetter(3), some), strict=True))) for some in pieces]
        found += dict.fromkeys(map("".join, zip(*batches, strict=True)))
        if with_codes:
            codes += chain.from_iterable(_found(_MAY_BE_CODE, folded(text.content)))
    return " \n".join([*found, "\t" + "\n".join(codes)])


def pieces_with(text: str, language: str, is_wanted: Callable[[Word], object]) -> Iterator[tuple[int, str]]:
    """Yield the place and the characters of each piece of the text that has a wanted word. No run leaves its piece."""
    known = _pieces_of(language)
    return ((one.start(), one[0]) for one in _PIECE.finditer(text) if any(map(is_wanted, known[one[0]].words)))


def sequences(found: Sequence[Run]) -> tuple[str, str, str]:
    """Return the words in their order, each after a space: as terms, as spellings, and with joined spellings."""
    parts = [one.word for run in each(found) for one in run.parts]
    lettered = [run for run in each(found) if run.parts]
    wholes = [one.word for run in each(lettered) for one in (run.parts if run.is_unspaced else run.indexed[-1:])]
    return (
        "".join([f" {one.term.removesuffix(STOP)}" for one in each(parts)]),
        "".join([f" {one.spelling}" for one in each(parts)]),
        "".join([f" {one.spelling}" for one in each(wholes)]),
    )


def _starts(words: Iterable[Word]) -> set[str]:
    return {one[:_START_LETTERS] for term, spelling, _ in words for one in (term.removesuffix(STOP), spelling)}


def _counted(run: Run) -> list[str]:
    """List the terms of a run. A joined word with the term of a part, as `customers` for `customer's`, is no repeat."""
    terms = [one.word.term for one in each(run.parts)]
    return [*terms, *{one.word.term for one in each(run.joined)}.difference(terms)]


def _batches(text: Text) -> Iterable[list[_Piece]]:
    read = _pieces_of(text.language).__getitem__
    if len(text.content) <= _TICK_CHARACTERS and text.content.isascii():  # a shortcut for `_PIECE`
        tick()
        pieces = text.content.encode().translate(_SPACED).decode().split(" ")
        return [list(map(read, filter(None, pieces)))] if any(pieces) else []
    return (list(map(read, some)) for some in _found(_PIECE, text.content) if some)


def _found(pattern: re.Pattern[str], content: str) -> Iterator[Sequence[str]]:
    """Yield the matches of the pattern in batches, with a tick before each."""
    is_short = len(content) <= _TICK_CHARACTERS
    matches = map(itemgetter(0), pattern.finditer(content))
    for some in [pattern.findall(content)] if is_short else batched(matches, _TICK_PIECES, strict=False):
        tick()
        yield some
