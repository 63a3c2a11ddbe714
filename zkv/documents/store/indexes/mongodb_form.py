"""Describes an index so that MongoDB accepts it, and reads such a description back.

zkv accepts some specifications that MongoDB refuses. The gateway lists each of them as an index with the same entries
and the same unique rule, so that a dump can be restored into either database.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from zkv.documents.collation.built_in_locales import order_of
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import ID_INDEX, NOT_NULL

_FILTER: Final = "partialFilterExpression"
_SPARSE_NOT_NULL: Final = {"$exists": True, **NOT_NULL}  # MongoDB refuses `sparse` beside a filter
_PADDING: Final = "zkv:none"  # a field that no document has; MongoDB refuses a second index of `_id` alone
_REGIONAL_LOCALES: Final = ("de_AT", "de_AT@collation=phonebook", "en_US", "en_US_POSIX")  # built-in ones of MongoDB


def all_for_mongodb(listed: Sequence[Mapping[str, Any]]) -> list[Document]:
    """Convert the indexes of a collection. Those that would become equal stay as they are, so that zkv accepts both."""
    converted = list(map(for_mongodb, listed))
    identities = list(map(_identity, converted))
    return [
        spec if identities.count(identity) == 1 else dict(original)
        for original, spec, identity in zip(listed, converted, identities, strict=True)
    ]


def for_mongodb(listed: Mapping[str, Any]) -> Document:
    """Convert `Index.listed`. An index that MongoDB accepts stays as it is."""
    if listed["name"] == ID_INDEX:
        return dict(listed)
    spec = with_usual_options(listed)
    if list(spec["key"]) == ["_id"] and spec["key"]["_id"] == -1:
        spec["key"] = {**spec["key"], _PADDING: 1}
    if spec.get("sparse") and _FILTER in spec:
        del spec["sparse"]
        spec[_FILTER] = _replaced(spec[_FILTER], NOT_NULL, _SPARSE_NOT_NULL)
    return spec


def from_mongodb(given: Mapping[str, Any]) -> Document:
    """Undo `for_mongodb`, except for `with_usual_options`. Any other specification stays as it is."""
    spec = dict(given)
    if isinstance(spec.get("key"), Mapping) and list(spec["key"]) == ["_id", _PADDING]:
        spec["key"] = {"_id": spec["key"]["_id"]}
    if isinstance(spec.get(_FILTER), Mapping) and _SPARSE_NOT_NULL in spec[_FILTER].values():
        spec["sparse"] = True
        spec[_FILTER] = _replaced(spec[_FILTER], _SPARSE_NOT_NULL, NOT_NULL)
    return spec


def with_usual_options(options: Mapping[str, Any]) -> Document:
    """Replace each option that MongoDB refuses by one that means the same in zkv."""
    usual = {name: value for name, value in options.items() if value is not None}
    for flag in ("unique", "sparse", "hidden"):
        if flag in usual:
            usual[flag] = bool(usual[flag])
    kinds = list(usual.get("key", {}).values())
    if "hashed" in kinds and (usual.get("unique") or kinds.count("hashed") > 1):
        usual["key"] = _replaced(usual["key"], "hashed", 1)
    locale = usual.get("collation", {}).get("locale", "")
    if "_" in locale and locale not in _REGIONAL_LOCALES and order_of(locale) is not None:
        usual["collation"] = {**usual["collation"], "locale": locale.partition("_")[0]}
    return usual


def _identity(spec: Document) -> tuple[object, ...]:
    flags = spec.get("unique", False), spec.get("sparse", False)
    return list(spec["key"].items()), flags, spec.get(_FILTER), spec.get("collation")


def _replaced(fields: Mapping[str, Any], old: object, new: object) -> Document:
    return {name: new if value == old else value for name, value in fields.items()}
