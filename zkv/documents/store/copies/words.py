"""The column for searches: for each word, the documents that have it, and its score in each.

It follows the rule of the text index. It also has each document's words in their order, so a search decodes only its
results.
"""

from array import array
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Callable, Hashable, Mapping, Sequence
from itertools import compress, repeat
from operator import itemgetter
from sys import getsizeof
from typing import Any, Final, NamedTuple

from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.search.vocabulary import line, search_vocabulary
from zkv.documents.store.copies import costs, selections
from zkv.documents.store.copies.columns import UNUSUAL, Column, Definition, Keys
from zkv.documents.store.copies.selections import Columns, Selected, Selection
from zkv.documents.store.indexes.text import TEXT
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.pages import Page
from zkv.documents.text.clauses import Clause
from zkv.documents.text.fields import TextFields, vocabulary

_SLOT_BYTES: Final = array("I").itemsize
_ENTRY_BYTES: Final = 20
_WORD_BYTES: Final = 180  # without its text and entries
_DOCUMENT_BYTES: Final = 70  # without its line and entries
_TESTS_PER_SCORE: Final = 3  # to find the score in one slot costs as much as so many tests of a slot


class Described(NamedTuple):
    """The scores of a document's words, each of which is written `TERM SPELLING`, and its `line` for the order."""

    scores: Mapping[str, float]
    line: str = ""


_NO_TEXT: Final = Described({})


def of_text(index: Index, *, has_own_words: bool) -> Definition:
    """The words in the texts of this index: those of a search box, or else those of `$text`."""

    def of_one(document: Document) -> Described | Keys:
        try:
            texts = list(fields.texts(document))
        except DocumentError:
            return UNUSUAL
        scores, words = search_vocabulary(texts) if has_own_words else vocabulary(texts)
        found = {f"{term} {spelling}": scores[term] for term, spelling, is_stop in each(words) if not is_stop}
        return Described(found, line(texts) if has_own_words else "")

    def derive(page: Page) -> list[Described | Keys]:
        return list(map(of_one, page.documents))

    fields, paths = TextFields(index.options), TEXT.paths(index._replace(fields=()))
    name = "text", encode(index.options), has_own_words
    return Definition(name, derive, None if paths is None else frozenset(paths), costs.TEXT, WordColumn)


class WordColumn(Column):
    """Its keys only mark the unusual documents. A write costs by the entries of its words, and not by all entries.

    Invariants: `_slots` has for each word the packed slots that have it, in their order, and `_scores` their packed
    scores. `_words` has the words of each slot, and `_by_term` and `_by_spelling` all words, as the same objects.
    """

    def __init__(self, definition: Definition) -> None:
        super().__init__(definition)
        self.lines: list[str] = []
        self._words: list[tuple[str, ...]] = []
        self._slots: dict[str, bytes] = {}
        self._scores: dict[str, bytes] = {}
        self._by_term: list[str] = []
        self._by_spelling: list[str] = []

    def words_of(self, clause: Clause) -> set[str]:
        """Return the words that a clause selects."""
        found = set[str]()
        for term, spelling, _, is_prefix, _ in clause.alternatives:
            if term is not None:
                found.update(_beginning_with(f"{term} ", self._by_term))
            if spelling is not None:
                start = spelling if is_prefix else f"{spelling} "
                found.update(_beginning_with(start, self._by_term), _beginning_with(start, self._by_spelling, _swapped))
        return found

    def count(self, words: set[str]) -> int:
        """Return the number of the entries of these words."""
        return sum(map(len, map(self._slots.__getitem__, words))) // _SLOT_BYTES

    def having(self, words: set[str], within: set[int]) -> set[int]:
        """Return the slots `within` that have one of these words."""
        if self.count(words) <= selections.ENTRIES_PER_TEST * len(within):
            return within.intersection(_joined(self._slots, words, "I"))
        return within.difference(compress(within, map(words.isdisjoint, map(self._words.__getitem__, within))))

    def scores(self, words: set[str], slots: set[int]) -> list[float]:
        """Return the best score of these words in each of the slots, or else 0."""
        if self.count(words) > selections.ENTRIES_PER_TEST * _TESTS_PER_SCORE * len(slots):
            own = [(slot, words.intersection(self._words[slot])) for slot in each(slots)]
            return [max([self._score(word, slot) for word in some], default=0.0) for slot, some in each(own)]
        found = _joined(self._slots, words, "I")
        pairs = compress(zip(found, _joined(self._scores, words, "d"), strict=True), map(slots.__contains__, found))
        best = dict(pairs if len(words) == 1 else sorted(pairs, key=itemgetter(1)))
        return list(map(best.get, slots, repeat(0.0)))

    def extend(self, found: Sequence[Any]) -> None:
        """Add the next slots."""
        described = [one if isinstance(one, Described) else _NO_TEXT for one in found]
        entries: defaultdict[str, dict[int, float]] = defaultdict(dict)
        for slot, one in enumerate(each(described), len(self.of_slot)):
            for word, score in one.scores.items():
                entries[word][slot] = score
        shared = {word: self._splice(word, len(self.of_slot), own) for word, own in each(entries.items())}
        self._words += [tuple(map(shared.__getitem__, one.scores)) for one in described]
        self.lines += [one.line for one in described]
        self.size += sum([_DOCUMENT_BYTES + getsizeof(one.line) for one in described])
        super().extend([UNUSUAL if one == UNUSUAL else () for one in found])

    def replace(self, slot: int, found: Any) -> None:
        """Describe a slot anew, or the slot after the last."""
        if slot == len(self.of_slot):
            self.extend([found])
            return
        scores, new_line = found if isinstance(found, Described) else _NO_TEXT
        old = {word: self._score(word, slot) for word in each(self._words[slot])}
        if old != scores:
            self._words[slot] = tuple([self._splice(word, slot, {slot: one}) for word, one in each(scores.items())])
            for word in each(old.keys() - scores.keys()):
                self._splice(word, slot, {})
        self.size += getsizeof(new_line) - getsizeof(self.lines[slot])
        self.lines[slot] = new_line
        super().replace(slot, UNUSUAL if found == UNUSUAL else ())

    def _score(self, word: str, slot: int) -> float:
        return memoryview(self._scores[word]).cast("d")[bisect_left(memoryview(self._slots[word]).cast("I"), slot)]

    def _splice(self, word: str, slot: int, entries: Mapping[int, float]) -> str:
        """Put entries in the place of a slot's entry, if that exists. Return the column's own object of the word."""
        if word not in self._slots:
            insort(self._by_term, word)
            insort(self._by_spelling, word, key=_swapped)
            self.size += _WORD_BYTES + getsizeof(word)
        place = bisect_left(self._by_term, word)
        word, known = self._by_term[place], memoryview(self._slots.get(word, b"")).cast("I")
        start = bisect_left(known, slot)
        end = start + (slot in known[start : start + 1])
        for packed, new in (self._slots, array("I", entries)), (self._scores, array("d", entries.values())):
            old = packed.get(word, b"")
            packed[word] = old[: start * new.itemsize] + new + old[end * new.itemsize :]
        self.size += _ENTRY_BYTES * (len(entries) - (end - start))
        if not self._slots[word]:
            del self._slots[word], self._scores[word], self._by_term[place]
            del self._by_spelling[bisect_left(self._by_spelling, _swapped(word), key=_swapped)]
            self.size -= _WORD_BYTES + getsizeof(word)
        return word


class HasWord(Selection):
    """Holds for a document with a word that the clause selects. It serves one table."""

    def __init__(self, name: Hashable, clause: Clause) -> None:
        self._name, self._clause = name, clause
        self._found: tuple[WordColumn, set[str]] | None = None

    def size(self, columns: Columns, count: int) -> int:
        """See `Selection`."""
        column, words = self._in(columns)
        return column.count(words)

    def select(self, columns: Columns, within: set[int]) -> Selected:
        """See `Selection`."""
        column, words = self._in(columns)
        return Selected(found := column.having(words, within), found)

    def scores(self, columns: Columns, slots: set[int]) -> list[float]:
        """Return the score of the clause in each of the slots."""
        column, words = self._in(columns)
        return column.scores(words, slots)

    def _in(self, columns: Columns) -> tuple[WordColumn, set[str]]:
        if self._found is None:
            column = columns[self._name]
            assert isinstance(column, WordColumn)
            self._found = column, column.words_of(self._clause)
        return self._found


class InLine(Selection):
    """Holds for a document whose `line` has all these parts."""

    def __init__(self, name: Hashable, parts: Sequence[str]) -> None:
        self._name, self._parts = name, parts

    def select(self, columns: Columns, within: set[int]) -> Selected:
        """See `Selection`."""
        column = columns[self._name]
        assert isinstance(column, WordColumn)
        for part in self._parts:
            within = {slot for slot in each(within) if part in column.lines[slot]}
        return Selected(within, within)


def _swapped(word: str) -> str:
    term, _, spelling = word.partition(" ")
    return f"{spelling} {term}"


def _beginning_with(start: str, words: list[str], key: Callable[[str], str] = str) -> list[str]:
    first = bisect_left(words, start, key=key)
    return words[first : bisect_left(words, True, first, key=lambda word: not key(word).startswith(start))]


def _joined(packed: Mapping[str, bytes], words: set[str], code: Any) -> Any:
    return memoryview(b"".join(map(packed.__getitem__, words))).cast(code)
