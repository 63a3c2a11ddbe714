"""Checks the index specifications of `createIndexes`, and compares them with the indexes that exist."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import starmap
from typing import Any, Final

from bson import Regex

from zkv.documents.collation import parse_collation
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, tick
from zkv.documents.query import compile_filter
from zkv.documents.query.conditions import is_operators
from zkv.documents.store.catalogue.index_library_versions import needs_table, own_library
from zkv.documents.store.indexes.kind import Definition, ordered_field
from zkv.documents.store.indexes.kinds import kind_of_key
from zkv.documents.store.indexes.mongodb_form import from_mongodb, with_usual_options
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import ID_INDEX, NOT_NULL, Collection, Index
from zkv.documents.values import encode_key

_IGNORED: Final = frozenset(("background", "v", "ns", "comment", "dropDups"))
_KEPT: Final = frozenset(("unique", "sparse", "partialFilterExpression", "expireAfterSeconds", "hidden"))
_OF_ID_INDEX: Final = ("key", "name", "v", "ns", "collation")
_PARTIAL_OPERATORS: Final = frozenset(("$eq", "$gt", "$gte", "$lt", "$lte", "$in", "$all", "$exists", "$type"))
_TOO_MANY_FIELDS: Final = 13103


def new_indexes(collection: Collection, specs: Sequence[Mapping[str, Any]]) -> list[Index]:
    """Turn specifications into the numbered indexes of one build, without those that exist. Raises DocumentError.

    A new index can have the name of a ready one, which it then replaces: see `_adds_normalization`.
    """
    added: list[Index] = []
    kept = list(collection.ready_indexes)
    for spec in map(from_mongodb, specs):
        tick()
        inherited = {"collation": collection.options["collation"]} if collection.collation is not None else {}
        index = _index(collection.next_index + len(added), {**inherited, **spec})._replace(build=collection.next_index)
        if index.fields == (("_id", False),):
            _check_id_collation(collection, index)
            continue
        kept = [other for other in kept if not _adds_normalization(index, other)]
        if not _exists(index, [*kept, *added]):
            added.append(index)
            _check_size(index, len(kept) + len(added))
    if added:
        _check_number(collection, added[-1].number)
    return added


def numbered(collection: Collection, index: Index) -> Index:
    """Return the index as the collection's next build. Raises DocumentError if the collection has too many."""
    _check_size(index, len(collection.ready_indexes) + 1)
    _check_number(collection, collection.next_index)
    return index._replace(number=collection.next_index, build=collection.next_index)


def _check_number(collection: Collection, number: int) -> None:
    if number > limits.COLLECTION_INDEXES_MAX:
        what = f"{collection.namespace} has had {limits.COLLECTION_INDEXES_MAX} indexes, with dropped and failed ones"
        raise DocumentError(f"{what}; copy its documents to a new collection", Code.CannotCreateIndex)


def _adds_normalization(index: Index, other: Index) -> bool:
    """Whether the index is the other one with the option `normalization`, which approximate indexes did not store."""
    if index.name != other.name or not needs_table(index) or not index.options["collation"]["normalization"]:
        return False
    collation = {**index.options["collation"], "normalization": False}
    return meaning(index._replace(options={**index.options, "collation": collation})) == meaning(other)


def _check_id_collation(collection: Collection, index: Index) -> None:
    """Raise DocumentError if a specification gives the index of `_id` another collation than the collection has."""
    if collection.collation is None and "collation" not in index.options:
        return
    if index.kind or index.options.get("collation") == collection.options.get("collation"):
        return
    raise DocumentError("The _id index must have the same collation as the collection; give that to `create`")


def check_id_index(spec: Mapping[str, Any], options: Mapping[str, Any]) -> None:
    """Raise DocumentError unless `spec` describes the index of `_id` that a collection with these options gets."""
    if "viewOn" in options:
        raise DocumentError("'idIndex' is not allowed with 'viewOn'", Code.InvalidOptions)
    for name in spec:
        if name not in _OF_ID_INDEX:
            raise DocumentError(
                f"The field '{name}' is not valid for an _id index specification", Code.InvalidIndexSpecificationOption
            )
    if "key" not in spec or "name" not in spec:
        raise DocumentError("'idIndex' needs the fields 'key' and 'name'", Code.FailedToParse)
    if spec["key"] != {"_id": 1}:
        raise DocumentError("The field 'key' for an _id index must be {_id: 1}")
    if "collation" in spec and parse_collation(spec["collation"]) != parse_collation(options.get("collation")):
        raise DocumentError("'idIndex' must have the same collation as the collection.")


def _check_size(index: Index, indexes: int) -> None:
    if len(index.fields) > limits.INDEX_FIELDS_MAX:
        raise DocumentError(f"an index can have at most {limits.INDEX_FIELDS_MAX} fields", _TOO_MANY_FIELDS)
    if indexes > limits.INDEXES_MAX:
        raise DocumentError(f"a collection can have at most {limits.INDEXES_MAX} indexes", Code.CannotCreateIndex)


def is_related(index: Index, others: Sequence[Index]) -> bool:
    """Whether one of `others` has the name or the identity of the index, so that it equals it or conflicts with it."""
    return any(index.name == other.name or _identity(index) == _identity(other) for other in others)


def default_name(key: Mapping[str, Any]) -> str:
    """Return the name that drivers give an index with this key pattern, such as `a_1_b_-1`."""
    return "_".join(f"{path}_{direction}" for path, direction in key.items())


def _index(number: int, spec: Mapping[str, Any]) -> Index:
    key = spec.get("key")
    if not isinstance(key, Mapping) or not key:
        raise DocumentError("Index keys cannot be empty.", Code.CannotCreateIndex)
    kind = kind_of_key(key)
    fields, options = kind.define(spec) if kind is not None else _ordinary(key)
    for name, value in spec.items():
        if kind is not None and name in kind.options:
            continue
        if name in _KEPT:
            options[name] = value
        elif name == "collation" and (collation := parse_collation(value)) is not None:
            options[name] = collation.document(value["locale"])
        elif name not in _IGNORED and name not in ("key", "name", "collation"):
            what = f"The field '{name}' is not valid for an index specification"
            raise DocumentError(
                what, Code.BadValue if name == "wildcardProjection" else Code.InvalidIndexSpecificationOption
            )
    check_options(options, fields)
    name = spec.get("name") or default_name(key)
    if name == ID_INDEX and fields != (("_id", False),):
        raise DocumentError(f"The index name '{ID_INDEX}' is reserved for the _id index", Code.BadValue)
    index = Index(number, name, fields, options, is_ready=False, kind=kind.name if kind is not None else "")
    return index._replace(library=own_library(index))


def _ordinary(key: Mapping[str, Any]) -> Definition:
    return Definition(tuple(starmap(ordered_field, each(key.items()))), {"key": dict(key)})


def check_options(options: Mapping[str, Any], fields: Sequence[tuple[str, bool]]) -> None:
    """Raise DocumentError unless an index on these fields can have the options."""
    seconds = options.get("expireAfterSeconds")
    if seconds is not None:
        most = limits.INDEX_TTL_S_MAX
        if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not 0 <= seconds <= most:
            raise DocumentError(f"TTL index 'expireAfterSeconds' must be 0 to {most}", Code.CannotCreateIndex)
        if len(fields) > 1 or fields[0][0] == "_id":
            what = "TTL indexes are single-field indexes, and not on _id"
            raise DocumentError(what, Code.CannotCreateIndex)
    if "partialFilterExpression" in options:
        given = options["partialFilterExpression"]
        if options.get("sparse") and not (isinstance(given, Mapping) and NOT_NULL in given.values()):
            what = 'cannot mix "partialFilterExpression" and "sparse" options'
            raise DocumentError(what, Code.CannotCreateIndex)
        _check_partial_filter(given)


def _check_partial_filter(spec: Any) -> None:
    """Raise DocumentError unless `spec` is a valid filter with only the operators that partial indexes allow."""
    if not isinstance(spec, Mapping):
        raise DocumentError("The field 'partialFilterExpression' must be an object", Code.TypeMismatch)
    compile_filter(spec)
    unsupported = next(_unsupported(spec), None)
    if unsupported is not None:
        code = Code.QueryFeatureNotAllowed if unsupported == "$expr" else Code.CannotCreateIndex
        raise DocumentError(f"{unsupported} is not supported in a partial index", code)


def _unsupported(spec: Mapping[str, Any]) -> Iterator[str]:
    """Yield the parts of the filter that partial indexes do not support."""
    for name, value in spec.items():
        if name in ("$and", "$or"):
            for inner in value:
                yield from _unsupported(inner)
        elif name.startswith("$") and name != "$comment":
            yield name
        elif isinstance(value, Regex):
            yield "a regular expression"
        elif is_operators(value):
            yield from (operator for operator in value if operator not in _PARTIAL_OPERATORS)
            if not value.get("$exists", True):
                yield "$exists: false"


def _identity(index: Index) -> tuple[object, ...]:
    """The properties that identify an index. Two indexes of a collection cannot have the same identity."""
    filter, collation = index.partial_filter and conditions_of(index.partial_filter), index.declared_collation
    if index.kind == "text":
        return (index.kind,)  # a collection has at most one
    key = *index.key_pattern.items(), index.options.get("wildcardProjection")
    locale = collation and index.options["collation"]["locale"]
    return key, filter, index.is_unique, index.is_sparse, collation, locale


def meaning(index: Index) -> tuple[object, ...]:
    """The properties that must be equal for a specification to repeat an existing index of the same name."""
    flags = ("unique", "sparse", "hidden")
    others = {name: value for name, value in with_usual_options(index.options).items() if name not in flags}
    if index.partial_filter is not None:
        others["partialFilterExpression"] = conditions_of(index.partial_filter)
    return index.fields, index.is_unique, index.is_sparse, bool(index.options.get("hidden")), others


def conditions_of(spec: Mapping[str, Any]) -> frozenset[tuple[str, str, object]]:
    """The conditions of a partial filter that must all hold: path, operator and value."""
    found: set[tuple[str, str, object]] = set()
    for name, value in spec.items():
        if name == "$and":
            found.update(*map(conditions_of, value))
        elif name == "$or":
            found.add(("", name, frozenset(map(conditions_of, value))))
        elif name != "$comment":
            operators = value if is_operators(value) else {"$eq": value}
            found.update((name, operator, encode_key(operand)) for operator, operand in operators.items())
    return frozenset(found)


def _exists(index: Index, others: Sequence[Index]) -> bool:
    """Whether `others` has an index with the same name and meaning.

    Raises DocumentError if another index has the same name but differs, or the same identity under another name.
    """
    for other in sorted(others, key=lambda other: other.name != index.name):
        if index.name == other.name:
            if meaning(index) in (meaning(other), meaning(other.with_nulls())):
                return True
            what = f"An existing index has the same name as the requested index: {index.name}"
            is_equivalent = _identity(index) == _identity(other)
            raise DocumentError(what, Code.IndexOptionsConflict if is_equivalent else Code.IndexKeySpecsConflict)
        if _identity(index) == _identity(other):
            what = f"Index already exists with a different name: {other.name}"
            raise DocumentError(what, Code.IndexOptionsConflict)
    return False
