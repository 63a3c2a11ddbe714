"""Defines text indexes. In the plain form, a document has one entry for each term of its texts.

`ranked_text` has the other form. In a compound index, an entry also has the values of the key's other fields, before
and after the term.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from zkv.documents.collation import parse_collation
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.store.indexes.kind import Definition, Kind, check_path, ordered_field, single_value
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.text.fields import ALL_FIELDS, TextFields, vocabulary
from zkv.documents.text.languages import language_named
from zkv.documents.values.order import is_string

TERM: Final = "_fts"  # the column of the terms
_SCORE: Final = "_ftsx"  # only in the key pattern
_VERSION: Final = 3
_WEIGHT_MAX: Final = 99_999


def _define(spec: Mapping[str, Any]) -> Definition:
    key, weights = _key(spec["key"]), _weights(spec)
    language, override = spec.get("default_language", "english"), spec.get("language_override", "language")
    if not is_string(language) or language_named(language) is None:
        raise _invalid("default_language is not valid")
    if not is_string(override) or not override or override.startswith("$") or "." in override:
        raise _invalid("language_override is not valid")
    if spec.get("textIndexVersion", _VERSION) != _VERSION:
        raise _invalid(f"only textIndexVersion {_VERSION} is supported")
    if parse_collation(spec.get("collation")) is not None:
        raise _invalid("Index type 'text' does not support collation; give it the collation {locale: 'simple'}")
    if "expireAfterSeconds" in spec:
        raise _invalid("TTL indexes are single-field indexes, compound indexes do not support TTL")
    fields = tuple(ordered_field(path, 1 if path == TERM else value) for path, value in key.items() if path != _SCORE)
    options = {"weights": weights, "default_language": language, "language_override": override}
    return Definition(fields, {"key": key, **options, "textIndexVersion": _VERSION})


def _key(given: Mapping[str, Any]) -> dict[str, Any]:
    """Check a key pattern, and return it as MongoDB lists it, with `_fts` and `_ftsx` for all text fields."""
    key: dict[str, Any] = {}
    for path, value in each(given.items()):
        if value == "text" and path != _SCORE:
            if TERM in key and next(reversed(key)) != _SCORE:
                raise _invalid("'text' fields in index must all be adjacent")
            key |= {TERM: "text", _SCORE: 1}
        elif path in (TERM, _SCORE) and (path, value, given.get(TERM)) != (_SCORE, 1, "text"):
            raise _invalid("text index with reserved fields _fts/_ftsx not allowed")
        elif value not in (1, -1):
            raise _invalid("expected value 1 or -1 for non-text key in compound index")
        else:
            key[path] = value
    return key


def _weights(spec: Mapping[str, Any]) -> dict[str, int]:
    weights: dict[str, Any] = {path: 1 for path, value in spec["key"].items() if value == "text" and path != TERM}
    given = spec.get("weights", {})
    if given != ALL_FIELDS and not isinstance(given, Mapping):
        raise _invalid("text index option 'weights' must be an object")
    weights |= {ALL_FIELDS: 1} if given == ALL_FIELDS else given
    if not weights:
        raise _invalid("text index option 'weights' must specify fields or the wildcard")
    for path, weight in each(weights.items()):
        if isinstance(weight, bool) or not isinstance(weight, int | float) or not 1 <= weight < _WEIGHT_MAX + 1:
            raise _invalid(f"text index weight must be a number from 1 to {_WEIGHT_MAX}")
        if path != ALL_FIELDS:
            check_path(path)
    return {path: int(weights[path]) for path in sorted(weights)}


def _invalid(what: str) -> DocumentError:
    return DocumentError(what, Code.CannotCreateIndex)


def _values(index: Index, document: Document) -> Sequence[tuple[Any, ...]]:
    paths = [path for path, _ in index.fields]
    at = paths.index(TERM)
    others = [single_value(document, path, Code.CannotBuildIndexKeys) for path in paths if path != TERM]
    found = vocabulary(TextFields(index.options).texts(document))
    return [(*others[:at], term, *others[at:]) for term in each(found.scores)]


def _paths(index: Index) -> Iterable[str] | None:
    weights = index.options["weights"]
    others = [index.options["language_override"], *(path for path, _ in index.fields)]
    return None if ALL_FIELDS in weights else [*weights, *others]


TEXT: Final = Kind(
    "text",
    lambda _, value: value == "text",
    frozenset(("weights", "default_language", "language_override", "textIndexVersion")),
    _define,
    _values,
    _paths,
)
