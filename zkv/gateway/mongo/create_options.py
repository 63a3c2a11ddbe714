"""Interprets the options of `create` and `createIndexes`, which applications often send again at each start."""

from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.collation import parse_collation
from zkv.documents.store.capped.options import with_checked_cap
from zkv.documents.store.catalogue.validators import IMAGES
from zkv.documents.values import sort_key

_DEFAULTS: Final = {IMAGES: {"enabled": False}}
# MongoDB knows these. So one that zkv does not support is refused, not ignored.
_INDEX_OPTIONS: Final = frozenset(
    (
        *("key", "name", "v", "ns", "background", "dropDups", "unique", "prepareUnique", "sparse", "hidden"),
        *("partialFilterExpression", "expireAfterSeconds", "collation", "storageEngine", "clustered"),
        *("weights", "default_language", "language_override", "textIndexVersion", "wildcardProjection"),
        *("2dsphereIndexVersion", "bits", "min", "max", "bucketSize", "coarsestIndexedLevel", "finestIndexedLevel"),
    )
)


def without_unknown_options(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Return an index specification without the options that MongoDB does not know.

    This implements `ignoreUnknownIndexOptions`.
    """
    return {name: value for name, value in spec.items() if name in _INDEX_OPTIONS}


def same_options(given: Mapping[str, Any], stored: Mapping[str, Any]) -> bool:
    """Return whether the options of a `create` mean the same as those of the existing collection."""
    return _meaning(given) == _meaning(stored)


def _meaning(options: Mapping[str, Any]) -> dict[str, Any]:
    collation, pipeline = parse_collation(options.get("collation")), options.get("pipeline")
    parsed = {
        **with_checked_cap(options),
        "collation": collation and (collation, options["collation"]["locale"]),
        "pipeline": pipeline and sort_key(pipeline),  # the order of fields counts
    }
    return {name: value for name, value in parsed.items() if value and value != _DEFAULTS.get(name)}
