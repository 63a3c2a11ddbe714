"""The operator `$text`, and its variant for a search box: which documents they find, and their scores."""

import re
from collections.abc import Iterator, Mapping, Sequence
from math import fsum
from typing import Any, Final, NamedTuple

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, tick
from zkv.documents.search.typed import TypedText
from zkv.documents.search.vocabulary import line
from zkv.documents.text.clauses import Clause, typed_clauses
from zkv.documents.text.fields import Text, TextFields, Vocabulary, vocabulary
from zkv.documents.text.languages import language_named
from zkv.documents.text.words import Sensitivity, comparable, terms
from zkv.documents.values.order import is_string

BY_SCORE: Final = {"score": {"$meta": "textScore"}}  # the sort that puts the best matches first

_TYPED: Final = "$typed"  # marks the operand of `search_filter`
_TYPES: Final = {"$search": str, "$language": str, "$caseSensitive": bool, "$diacriticSensitive": bool}
_REMEMBERED_DOCUMENTS: Final = 128
_REMEMBERED_CHARACTERS: Final = 16 * 1024  # of one document
_TOKEN: Final = r'([ \t-\r]*)([-"]|[^-" \t-\r]+)'
_CAN_HAVE_TEXT = frozenset(("$text", "$and", "$or"))


class _Parts(NamedTuple):
    """The words and the phrases that a search wants, or those that it excludes."""

    words: list[str]
    phrases: list[str]


class TextSearch(dict[str, Any]):
    """The parsed operand of `$text`. It can test documents once the planner has called `use` with the text index.

    Every matching document has a word for one of the `clauses`, and for each required one. `adds_score` says that a
    pipeline needs the score, so the documents must get the field `SCORE_FIELD`. `has_own_words` says that the clauses
    select words of `zkv.documents.search`, and `reorders` that `distance` can change the order by score. With
    `line_parts`, a document matches just if it has all clauses, and its `line` has all these.
    """

    has_own_words = False
    reorders = False
    line_parts: Sequence[str] = ()
    declared: Mapping[str, Any] = {}  # the options that the caller has declared in place of those of the stored index
    index: object = None  # for which the planner has called `use`

    def __init__(self, operand: Mapping[str, Any]) -> None:
        super().__init__(operand)
        self.adds_score = False
        self.clauses: list[Clause] = []
        self._scores: dict[tuple[Text, ...], float] = {}  # the filter, the sort and the projection each need a score
        self._fields: TextFields | None = None
        self._sensitivity = Sensitivity(self.get("$caseSensitive", False), self.get("$diacriticSensitive", False))

    def use(self, fields: TextFields, *, has_own_words: bool = False) -> None:
        """Bind the search to the fields of a text index, and find its clauses, by default in the index's language.

        `has_own_words`: the index also has the words of a search box, which `$text` does not use.
        """
        self._fields, self._scores = fields, {}
        self._read_text(language_named(self.get("$language", "")) or fields.language)

    def score(self, document: Mapping[str, Any]) -> float:
        """Return how well the document matches; 0: it lacks the words."""
        return self._score_of_texts(tuple(self._used().texts(document)))

    def selects_word_of(self, document: Mapping[str, Any]) -> bool:
        """Return whether any clause selects a word of the document."""
        found = self._vocabulary(tuple(self._used().texts(document)))
        return any(clause.score(found) for clause in each(self.clauses))

    def matches(self, document: Mapping[str, Any]) -> bool:
        """Return whether the document has one of the words, all phrases, and nothing that is excluded."""
        texts = tuple(self._used().texts(document))
        if not self._score_of_texts(texts):
            return False
        if any(self._sensitivity) and not self._has_term(texts, self._wanted_terms):
            return False
        if self._excluded_terms and self._has_term(texts, self._excluded_terms):
            return False
        return all(self._found(texts, self._wanted.phrases)) and not any(self._found(texts, self._excluded.phrases))

    def sufficient_clauses(self) -> list[list[Clause]]:
        """List sets of clauses. A document that has a word for each clause of one set surely matches."""
        is_plain = not (any(self._sensitivity) or self._wanted.phrases or any(self._excluded))
        return [[clause] for clause in self.clauses] if is_plain else []

    def distance(self, document: Mapping[str, Any]) -> int:
        """Return how far a match is from having exactly the typed text. 0 is the least."""
        return 0

    def distance_of(self, line: str) -> int:
        """Return the `distance` of the document with this `line`."""
        return 0

    def _vocabulary(self, texts: Sequence[Text]) -> Vocabulary:
        return vocabulary(texts)

    def _read_text(self, language: str) -> None:
        self._wanted, self._excluded = _parse(self["$search"])
        wanted, excluded = " ".join(self._wanted.words), " ".join(self._excluded.words)
        self.clauses = list(map(Clause, sorted(set(terms(wanted, language)))))
        self._wanted_terms = frozenset(terms(wanted, language, self._sensitivity))
        self._excluded_terms = frozenset(terms(excluded, language, self._sensitivity))

    def _score_of_texts(self, texts: tuple[Text, ...]) -> float:
        if (score := self._scores.get(texts)) is None:
            score = self._total(self._vocabulary(texts))
            if sum([len(text.content) + 1 for text in texts]) <= _REMEMBERED_CHARACTERS:
                if len(self._scores) == _REMEMBERED_DOCUMENTS:
                    del self._scores[next(iter(self._scores))]
                self._scores[texts] = score
        return score

    def _total(self, found: Vocabulary) -> float:
        return fsum([clause.score(found) for clause in each(self.clauses)])

    def _used(self) -> TextFields:
        if self._fields is None:
            raise not_allowed()
        return self._fields

    def _has_term(self, texts: Sequence[Text], some: frozenset[str]) -> bool:
        found = (terms(text.content, text.language, self._sensitivity, all_words=True) for text in texts)
        return not all(map(some.isdisjoint, found))

    def _found(self, texts: Sequence[Text], phrases: list[str]) -> Iterator[bool]:
        """Yield for each phrase whether one of the texts contains it."""
        if phrases:
            known = [(comparable(text.content, text.language, self._sensitivity), text.language) for text in texts]
            for phrase in phrases:
                yield any(comparable(phrase, language, self._sensitivity) in content for content, language in known)


class _TypedSearch(TextSearch):
    """The search for what a user has typed into a search box. It has no syntax, and requires all words.

    It follows the rule of the index that it is bound to. With only the words of `$text`, that is `typed_clauses`.
    """

    _typed: TypedText | None = None

    def use(self, fields: TextFields, *, has_own_words: bool = False) -> None:
        """Bind the search to a text index, and read the text by the rule of that index."""
        self._typed = TypedText(self["$search"], fields.language) if has_own_words else None
        self.has_own_words, self.reorders = has_own_words, self._typed is not None and self._typed.reorders
        self.line_parts = () if self._typed is None else self._typed.phrases
        super().use(fields)

    def matches(self, document: Mapping[str, Any]) -> bool:
        """Return whether the document has all words."""
        if not self.score(document):
            return False
        if not self.line_parts:
            return True
        return all(map(line(self._used().texts(document), with_codes=False).__contains__, self.line_parts))

    def sufficient_clauses(self) -> list[list[Clause]]:
        """List the one set of all clauses, unless there are none, or the order of a document's words decides too."""
        return [self.clauses] if self.clauses and not self.line_parts else []

    def distance(self, document: Mapping[str, Any]) -> int:
        """Return how far a match is from having exactly the typed text. 0 is the least."""
        if (typed := self._typed) is None:
            return 0
        return typed.distance(line(self._used().texts(document), typed.focus, with_codes=bool(typed.codes)))

    def distance_of(self, line: str) -> int:
        """Return the `distance` of the document with this `line`."""
        return 0 if self._typed is None else self._typed.distance(line)

    def _vocabulary(self, texts: Sequence[Text]) -> Vocabulary:
        return vocabulary(texts) if self._typed is None else self._typed.focus.vocabulary(texts)

    def _read_text(self, language: str) -> None:
        self.clauses = typed_clauses(self["$search"], language) if self._typed is None else self._typed.clauses

    def _total(self, found: Vocabulary) -> float:
        scores = [clause.score(found) for clause in self.clauses]
        for clause, score in zip(self.clauses, scores, strict=True):
            if not score and (clause.is_required or not clause.fits_stop_word(found)):
                return 0.0
        return fsum(scores)


def search_filter(text: object) -> dict[str, Any]:
    """Return the filter for what a user has typed into a search box. Raises DocumentError."""
    if not isinstance(text, str):
        raise DocumentError(f"the text of a search must be a str, not {type(text).__name__}", Code.TypeMismatch)
    if len(text) > limits.SEARCH_CHARACTERS_MAX:
        what = f"the text of a search has {len(text)} characters"
        raise DocumentError(f"{what}; shorten it to {limits.SEARCH_CHARACTERS_MAX}")
    return {"$text": {"$search": text.encode(errors="replace").decode(), _TYPED: True}}  # `?` for a lone surrogate


def not_allowed() -> DocumentError:
    """Return the error for `$text` in a filter that no text index serves, such as a validator."""
    return DocumentError("$text is not allowed in this context")


def with_search(spec: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the filter with the operand of its `$text` parsed into a TextSearch, or unchanged without `$text`.

    Raises DocumentError if the operand is invalid or there are several.
    """
    if type(spec) is dict and _CAN_HAVE_TEXT.isdisjoint(spec):
        return spec
    found = list(_operands(spec))
    if len(found) > 1:
        raise DocumentError("Too many text expressions")
    return _replaced(spec) if found and not isinstance(found[0], TextSearch) else spec


def search_of(spec: Mapping[str, Any]) -> TextSearch | None:
    """Return the TextSearch in a filter that `with_search` has prepared, or None if the filter has no `$text`."""
    if type(spec) is dict and _CAN_HAVE_TEXT.isdisjoint(spec):
        return None
    return next((one for one in _operands(spec) if isinstance(one, TextSearch)), None)


def is_required(spec: Mapping[str, Any]) -> bool:
    """Return whether the filter has a `$text` that every matching document must satisfy.

    That is so at the top level, within `$and`, and within an `$or` of one branch.
    """
    parts = [*spec.get("$and", ()), *(spec["$or"] if len(spec.get("$or", ())) == 1 else ())]
    return "$text" in spec or any(map(is_required, each(parts)))


def _operands(spec: object) -> Iterator[object]:
    if isinstance(spec, Mapping):
        if "$text" in spec:
            yield spec["$text"]
        for name in ("$and", "$or"):
            for item in each(spec[name]) if isinstance(spec.get(name), list) else ():
                yield from _operands(item)


def _replaced(spec: Any) -> Any:
    if isinstance(spec, list):
        return [_replaced(item) for item in each(spec)]
    if not isinstance(spec, Mapping):
        return spec
    inner = {name: _replaced(spec[name]) for name in ("$and", "$or") if name in spec}
    return {**spec, **inner, **({"$text": _parsed(spec["$text"])} if "$text" in spec else {})}


def _parsed(operand: object) -> TextSearch:
    if isinstance(operand, Mapping) and operand.keys() == {"$search", _TYPED}:
        return _TypedSearch(search_filter(operand["$search"])["$text"])
    return TextSearch(_checked(operand))


def _checked(operand: object) -> Mapping[str, Any]:
    if not isinstance(operand, Mapping):
        raise DocumentError("$text expects an object")
    if "$search" not in operand:
        raise DocumentError('Missing expected field "$search"', Code.NoSuchKey)
    for name, value in operand.items():
        if name not in _TYPES:
            raise DocumentError("extra fields in $text")
        if not (is_string(value) if _TYPES[name] is str else isinstance(value, bool)):
            raise DocumentError(f'"{name}" had the wrong type. Expected {_TYPES[name].__name__}', Code.TypeMismatch)
    if "$language" in operand and language_named(operand["$language"]) is None:
        raise DocumentError(f'unsupported language: "{operand["$language"][:100]}" for text index version 3')
    if len(operand["$search"].encode()) > limits.TEXT_SEARCH_BYTES_MAX:
        raise DocumentError(f"the $search of $text can have at most {limits.TEXT_SEARCH_BYTES_MAX} bytes")
    return operand


def _parse(search: str) -> tuple[_Parts, _Parts]:
    """Split a search string into the wanted and the excluded words and phrases.

    A `-` after a space excludes everything up to the next space that is not within a quoted phrase.
    """
    wanted, excluded = _Parts([], []), _Parts([], [])
    is_negated = False
    phrase_start: int | None = None
    for token in re.finditer(_TOKEN, f" {search}".rstrip(" \t\n\v\f\r")):
        tick()
        space, content = token.groups()
        if space and phrase_start is None:
            is_negated = content == "-"
        parts = excluded if is_negated else wanted
        if content == '"' and phrase_start is not None:
            parts.phrases.append(token.string[phrase_start : token.end() - 1])
            phrase_start = None
        elif content == '"':
            phrase_start = token.end()
        elif content != "-" and not (is_negated and phrase_start is not None):
            parts.words.append(content)
    return wanted, excluded
