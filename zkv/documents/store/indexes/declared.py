"""Compares an index that a program declares with the indexes of a collection."""

from collections.abc import Mapping
from hashlib import blake2b
from typing import Any, Final

from zkv.documents.scalars.types import TYPE_NUMBERS
from zkv.documents.store.indexes.specs import meaning
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.values import encode_key

# The condition of a partial index that leaves out null. An index sees the three deprecated types as other ones.
NOT_NULL: Final = {"$type": [name for name in TYPE_NUMBERS if name not in ("null", "undefined", "dbPointer", "symbol")]}
_FILTER: Final = "partialFilterExpression"


def fingerprint(index: Index) -> bytes:
    """A hash of the name and the definition, which is stored. `_as_declared` says what it ignores."""
    options = {name: value for name, value in _as_declared(index).options.items() if value is not None}
    options |= {flag: bool(options.get(flag)) for flag in ("unique", "sparse", "hidden")}
    definition = [index.name, [path for path, _ in index.fields], _with_sorted_fields(options)]
    return blake2b(encode_key(definition), digest_size=16).digest()


def is_same(index: Index, other: Index) -> bool:
    """Whether both have the same name and definition."""
    return index.name == other.name and meaning(index) == meaning(other)


def is_same_declaration(index: Index, other: Index) -> bool:
    """Whether both are the same, except that one may leave out null because its field is optional."""
    return is_same(_as_declared(index), _as_declared(other))


def can_become(index: Index, other: Index) -> bool:
    """Whether both have the same entries, so that one can take the other's name and options without a build."""
    neutral = {"expireAfterSeconds": None, "hidden": False}
    first, second = (meaning(one._replace(options={**one.options, **neutral})) for one in (index, other))
    return first == second


def is_enforced(index: Index, collection: Collection) -> bool:
    """Whether the index has no unique rule, or a ready index of any name has the same rule."""
    wanted = _as_declared(index)
    return not index.is_unique or any(can_become(_as_declared(one), wanted) for one in collection.ready_indexes)


def _as_declared(index: Index) -> Index:
    """Remove the NOT_NULL conditions that optional fields have added to a unique index.

    With several fields, they stand for the option `sparse`. With one field, that option makes no difference.
    """
    if not index.is_unique:
        return index
    given = index.partial_filter or {}
    own = {path: condition for path, condition in given.items() if condition != NOT_NULL}
    is_sparse = len(index.fields) > 1 and (index.is_sparse or len(own) < len(given))
    return index._replace(options={**index.options, "sparse": is_sparse, _FILTER: own or None})


def _with_sorted_fields(value: Any) -> Any:
    return {name: _with_sorted_fields(value[name]) for name in sorted(value)} if isinstance(value, Mapping) else value
