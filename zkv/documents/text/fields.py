"""Finds the strings of a document that a text index covers, and computes the score of each of their terms."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.text.languages import language_named
from zkv.documents.text.words import Word, parts_of, words
from zkv.documents.values.order import is_string
from zkv.documents.values.paths import as_document

ALL_FIELDS: Final = "$**"
_WHOLE_TEXT_FACTOR: Final = 1.1  # for a term that is the whole string


class Text(NamedTuple):
    """A string that a text index covers, with the language for its stemming and the weight of its field."""

    content: str
    language: str
    weight: int


class Vocabulary(NamedTuple):
    """The different `words` of a document, with its stop words, and the `scores` of the terms of the other words.

    Each part of a word with an apostrophe is a further spelling of its term.
    """

    scores: dict[str, float]
    words: set[Word]


class TextFields:
    """The fields, weights and language of one text index. It extracts the indexed strings from documents."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        self.language = language_named(options["default_language"]) or ""
        self._weights: Mapping[str, int] = options["weights"]
        self._override: str = options["language_override"]
        self._has_all = ALL_FIELDS in self._weights
        dotted = [path for path in each(self._weights) if "." in path]
        self._parents = {path[:at] for path in each(dotted) for at, one in enumerate(path) if one == "."}
        self._paths = {*self._weights, *self._parents}

    def texts(self, document: Mapping[str, Any]) -> Iterator[Text]:
        """Yield the indexed strings. Raises DocumentError if the document names an unknown language."""
        return self._in_document(document, "", self.language)

    def language_of(self, document: Mapping[str, Any]) -> str:
        """Return the language of the document's own fields: the one that it names, or else that of the index."""
        name = document.get(self._override)
        return (language_named(name) if is_string(name) else None) or self.language

    def _in_document(self, document: Mapping[str, Any], prefix: str, language: str) -> Iterator[Text]:
        if self._override in document:
            language = _language(document[self._override])
        for name, value in each(document.items()):
            if name != self._override if self._has_all else prefix + name in self._paths:
                yield from self._in_value(value, prefix + name, language)

    def _in_value(self, value: object, path: str, language: str) -> Iterator[Text]:
        if is_string(value):
            if self._has_all or path in self._weights:
                yield Text(value, language, self._weights.get(path, 1))
        elif isinstance(value, list):
            for item in each(value) if path in self._weights or self._is_within(path) else ():
                if self._has_all or not isinstance(item, list):
                    yield from self._in_value(item, path, language)
        elif (document := as_document(value)) is not None and self._is_within(path):
            yield from self._in_document(document, f"{path}.", language)

    def _is_within(self, path: str) -> bool:
        """Whether the text index can cover fields below this path."""
        return self._has_all or path in self._parents


def vocabulary(texts: Iterable[Text]) -> Vocabulary:
    """Find the words in the texts of a document. The score of a term is the sum of its `term_scores`."""
    scores: dict[str, float] = {}
    found: set[Word] = set()
    has_apostrophe = False
    for text in texts:
        counts: dict[str, int] = {}
        has_apostrophe = has_apostrophe or "'" in text.content
        for word in words(text.content, text.language):
            found.add(word)
            if not word.is_stop_word:
                counts[word.term] = counts.get(word.term, 0) + 1
        for term, score in term_scores(text, counts, sum(counts.values())):
            scores[term] = scores.get(term, 0.0) + score
    if has_apostrophe:
        joined = [word for word in each(found) if "'" in word.spelling and not word.is_stop_word]
        found.update([Word(word.term, part, False) for word in each(joined) for part in each(parts_of(word.spelling))])
    return Vocabulary(scores, found)


def term_scores(text: Text, counts: Mapping[str, int], length: int) -> Iterable[tuple[str, float]]:
    """Return the score of each term of a text with `length` words. A repetition counts half as much as the last one."""
    content, _, weight = text
    by_count = {
        count: weight * (2 - 0.5 ** (count - 1)) * (0.5 * count / max(length, count) + 0.5)
        for count in set(counts.values())
    }
    scores = dict(zip(counts, map(by_count.__getitem__, counts.values()), strict=True))
    for term in counts if len(counts) == 1 else ():
        if len(content) == len(term) and content.encode().lower() == term.encode():
            scores[term] *= _WHOLE_TEXT_FACTOR
    return each(scores.items())


def _language(name: object) -> str:
    if not is_string(name):
        raise DocumentError("found language override field in document with non-string value", 17261)
    language = language_named(name)
    if language is None:
        raise DocumentError(f"language override unsupported: {name[:100]}", 17262)
    return language
