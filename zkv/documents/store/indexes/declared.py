"""Compares an index that a program declares with the indexes of a collection."""

from collections.abc import Mapping, Sequence
from hashlib import blake2b
from typing import Any, Final

from zkv.documents.store.indexes.specs import meaning
from zkv.documents.store.layout.collection import NOT_NULL, Collection, Index
from zkv.documents.store.layout.keys import DECLARED
from zkv.documents.values import encode_key

REPLACEMENT: Final = ".replacement-"  # between the final name and the number, in a temporary name
RETIRED: Final = b"retired"  # the value of a record after a migration has dropped or replaced its index
NULLS_DISTINCT: Final = "nulls_distinct"  # an option of a declaration, which is no part of the stored index
READINGS: Final = "readings"  # likewise: see `index_builds.declarations`
VALIDATOR: Final = " validator"  # ends a reading by which a field's own code or type can change a value
HOOK: Final = " hook"  # likewise, for the code of a whole model
NO_LANGUAGE: Final = "_zkv_language"  # the `language_override` of a model's text index, which no document has
FINGERPRINT_BYTES: Final = 16
_NEUTRAL: Final = {"expireAfterSeconds": None, "hidden": False}  # the options that do not change the entries


def fingerprint(index: Index) -> bytes:
    """A hash of the name and the definition, which is stored. `_as_declared` says what it ignores."""
    options = {name: value for name, value in _as_declared(index).options.items() if value is not None}
    options |= {flag: bool(options.get(flag)) for flag in ("unique", "sparse", "hidden")}
    definition = [index.name, [path for path, _ in index.fields], _with_sorted_fields(options)]
    return blake2b(encode_key(definition), digest_size=FINGERPRINT_BYTES).digest()


def rule_fingerprint(index: Index) -> bytes:
    """A `fingerprint` that stays the same if the index gets another name or expiry, or is hidden."""
    return fingerprint(index._replace(name="", options={**index.options, **_NEUTRAL}))


def record_key(collection: Collection, index: Index) -> bytes:
    """The key of the record that this index was declared."""
    return collection.prefixes[0] + DECLARED + fingerprint(index)


def optional_key(collection: Collection, index: Index, path: str) -> bytes:
    """The key of the record that a model has declared this field of a unique index as optional."""
    return collection.prefixes[0] + DECLARED + optional_fingerprint(index, path)


def optional_fingerprint(index: Index, path: str) -> bytes:
    """The end of an `optional_key`. It stays the same if the index gets another name or expiry, or is hidden."""
    return fingerprint(index._replace(name=path, options={**index.options, **_NEUTRAL, "optional": True}))


def reading_fingerprints(index: Index, specs: Sequence[Mapping[str, Any]]) -> list[bytes]:
    """The ends of the keys of the records for the index's READINGS. The first one stands for any reading."""
    lists = [spec[READINGS] for spec in specs if READINGS in spec and spec["name"] == index.name]
    return [reading_fingerprint(index, one) for readings in lists for one in ("", *readings)]


def validator_fingerprints(index: Index, specs: Sequence[Mapping[str, Any]], *ends: str) -> list[bytes]:
    """Those of the `reading_fingerprints` whose readings have one of these ends, and which all specifications share."""
    lists = [set(spec[READINGS]) for spec in specs if READINGS in spec and spec["name"] == index.name]
    shared = set.intersection(*lists) if lists else set()
    return [reading_fingerprint(index, one) for one in sorted(shared) if one.endswith(ends)]


def reading_fingerprint(index: Index, reading: str) -> bytes:
    """The end of the key of one such record. Like an `optional_fingerprint`, it does not depend on the index's name."""
    return fingerprint(index._replace(name=reading, options={**index.options, **_NEUTRAL, READINGS: True}))


def optional_paths(index: Index) -> list[str]:
    """The fields whose nulls the index leaves out."""
    return [path for path, condition in (index.partial_filter or {}).items() if condition == NOT_NULL]


def counts_nulls(spec: Mapping[str, Any]) -> bool:
    """Whether a declared specification accepts no index in its place that leaves out null or a missing field."""
    return spec.get(NULLS_DISTINCT) is False


def required_paths(index: Index) -> list[str]:
    """The fields in which a unique rule takes null as a value."""
    return [path for path, _ in index.fields if index.is_unique and path not in optional_paths(index)]


def is_same(index: Index, other: Index) -> bool:
    """Whether both have the same name and definition."""
    return index.name == other.name and meaning(index) == meaning(other)


def is_same_declaration(index: Index, other: Index) -> bool:
    """Whether both are the same, except for what a model adds to a declaration: see `_as_declared`."""
    return is_same(_as_declared(index), _as_declared(other))


def can_become(index: Index, other: Index) -> bool:
    """Whether both have the same entries, so that one can take the other's name and options without a build."""
    first, second = (meaning(one._replace(options={**one.options, **_NEUTRAL})) for one in (index, other))
    return first == second


def is_enforced(index: Index, collection: Collection) -> bool:
    """Whether the index has no unique rule, or a ready index of any name has the same rule."""
    wanted = _as_declared(index)
    return not index.is_unique or any(can_become(_as_declared(one), wanted) for one in collection.ready_indexes)


def _as_declared(index: Index) -> Index:
    """Remove NO_LANGUAGE, and what optional fields add to a unique index. With one field, `sparse` changes nothing."""
    if index.options.get("language_override") == NO_LANGUAGE:
        index = index._replace(options={**index.options, "language_override": "language"})
    if not index.is_unique:
        return index
    return index._replace(options={**index.with_nulls().options, "sparse": index.is_sparse and len(index.fields) > 1})


def _with_sorted_fields(value: Any) -> Any:
    return {name: _with_sorted_fields(value[name]) for name in sorted(value)} if isinstance(value, Mapping) else value
