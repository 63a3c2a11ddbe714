"""The operator `$text`: which documents it finds, and their scores."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, tick
from zkv.documents.text.fields import Text, TextFields
from zkv.documents.text.languages import language_named
from zkv.documents.text.words import Sensitivity, comparable, terms
from zkv.documents.values.order import is_string

_TYPES: Final = {"$search": str, "$language": str, "$caseSensitive": bool, "$diacriticSensitive": bool}
_TOKEN: Final = r'([ \t-\r]*)([-"]|[^-" \t-\r]+)'
_CAN_HAVE_TEXT = frozenset(("$text", "$and", "$or"))


class _Parts(NamedTuple):
    """The words and the phrases that a search wants, or those that it excludes."""

    words: list[str]
    phrases: list[str]


class TextSearch(dict[str, Any]):
    """The parsed operand of `$text`. It can test documents once the planner has called `use` with the text index.

    Every matching document has at least one of `terms` in the index. `adds_score` says that a pipeline needs the score,
    so the documents must get the field `SCORE_FIELD`.
    """

    def __init__(self, operand: object) -> None:
        super().__init__(_checked(operand))
        self.adds_score = False
        self.terms: list[str] = []
        self._fields: TextFields | None = None
        self._sensitivity = Sensitivity(self.get("$caseSensitive", False), self.get("$diacriticSensitive", False))
        self._wanted, self._excluded = _parse(self["$search"])

    def use(self, fields: TextFields) -> None:
        """Bind the search to the fields of a text index, and compute its terms, by default in the index's language."""
        language = language_named(self.get("$language", "")) or fields.language
        wanted, excluded = " ".join(self._wanted.words), " ".join(self._excluded.words)
        self.terms = sorted(set(terms(wanted, language)))
        self._wanted_terms = frozenset(terms(wanted, language, self._sensitivity))
        self._excluded_terms = frozenset(terms(excluded, language, self._sensitivity))
        self._fields = fields

    def score(self, document: Mapping[str, Any]) -> float:
        """Return how well the document matches; 0: it has none of the terms."""
        scores = self._used().scores(document)
        return sum((scores.get(term, 0.0) for term in each(self.terms)), 0.0)

    def matches(self, document: Mapping[str, Any]) -> bool:
        """Return whether the document has one of the words, all phrases, and nothing that is excluded."""
        texts, wanted = list(self._used().texts(document)), set(self.terms)
        if all(wanted.isdisjoint(terms(text.content, text.language)) for text in texts):
            return False
        if any(self._sensitivity) and not self._has_term(texts, self._wanted_terms):
            return False
        if self._excluded_terms and self._has_term(texts, self._excluded_terms):
            return False
        return all(self._found(texts, self._wanted.phrases)) and not any(self._found(texts, self._excluded.phrases))

    def _used(self) -> TextFields:
        if self._fields is None:
            raise not_allowed()
        return self._fields

    def _has_term(self, texts: list[Text], some: frozenset[str]) -> bool:
        found = (terms(text.content, text.language, self._sensitivity, all_words=True) for text in texts)
        return not all(map(some.isdisjoint, found))

    def _found(self, texts: list[Text], phrases: list[str]) -> Iterator[bool]:
        """Yield for each phrase whether one of the texts contains it."""
        if phrases:
            known = [(comparable(text.content, text.language, self._sensitivity), text.language) for text in texts]
            for phrase in phrases:
                yield any(comparable(phrase, language, self._sensitivity) in content for content, language in known)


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
    return {**spec, **inner, **({"$text": TextSearch(spec["$text"])} if "$text" in spec else {})}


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
