"""Finds the index that a hint names, and refuses the hints that MongoDB refuses."""

from collections.abc import Mapping
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import HASHED_ID, ID_INDEX, Collection, Index
from zkv.documents.store.planning.min_max import Hint
from zkv.documents.store.planning.natural_order import NATURAL


def is_id_hint(hint: Hint) -> bool:
    """Whether the hint names the index of `_id`."""
    return hint in (ID_INDEX, {"_id": 1})


def hinted_index(collection: Collection, hint: str | Mapping[str, Any] | Index) -> Index | None:
    """Return the index that a hint names, or None for a read by `_id`. Raises DocumentError unless it names just one.

    zkv stores no index for a hashed `_id` or for the shard key. MongoDB does, so a hint can name them.
    """
    if isinstance(hint, Index):
        found = [index for index in collection.ready_indexes if index.number == hint.number]
    elif is_id_hint(hint) or (isinstance(hint, Mapping) and NATURAL in hint):
        return None
    else:
        named = [index for index in collection.ready_indexes if _names(hint, index)]
        found = [index for index in named if not index.options.get("hidden")]
        if named and not found:
            raise DocumentError(f"the hint names the hidden index {named[0].name}; unhide it, or remove the hint")
    if len(found) > 1:
        names = ", ".join([index.name for index in found])
        raise DocumentError(f"the hint fits several indexes; give one of their names: {names}", Code.IndexNotFound)
    if not found and hint not in (HASHED_ID, collection.shard_key):
        advice = "give the name of an index, or its fields with their order and directions"
        raise DocumentError(f"hint provided does not correspond to an existing index; {advice}")
    return found[0] if found else None


def _names(hint: str | Mapping[str, Any], index: Index) -> bool:
    if isinstance(hint, Mapping):
        return list(hint.items()) == list(index.key_pattern.items())
    return hint == index.name
