"""Changes options of an index that exists, as `collMod` does."""

from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.types import shown
from zkv.documents.store.indexes.specs import check_options
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import CHANGEABLE, Collection, Index

_NAMES: Final = ("name", "keyPattern")


def modified_indexes(collection: Collection, given: Any) -> tuple[list[Index], Document]:
    """Apply `given`, the field `index` of `collMod`, which sets `expireAfterSeconds` or `hidden` of one index.

    Returns all indexes of the collection, and the old and new values for the reply. Nothing is stored.
    """
    if not isinstance(given, Mapping) or not any(name in given for name in _NAMES):
        raise DocumentError("the field 'collMod.index' needs a name or a keyPattern", Code.InvalidOptions)
    refused = [name for name in given if name not in (*CHANGEABLE, *_NAMES)]
    if refused:
        raise DocumentError(f"collMod cannot change {refused[0]} of an index", Code.NotImplemented)
    changes = {name: given[name] for name in CHANGEABLE if name in given}
    if not changes:
        raise DocumentError("no expireAfterSeconds or hidden field", Code.InvalidOptions)
    wanted = given.get("name", given.get("keyPattern"))
    found = next((index for index in collection.ready_indexes if wanted in (index.name, index.key_pattern)), None)
    if found is None:
        raise DocumentError(f"cannot find index {shown(wanted)} for ns {collection.namespace}", Code.IndexNotFound)
    changed = found._replace(options={**found.options, **changes})
    check_options(changed.options, changed.fields)
    before = {"hidden": False, **found.options}
    old = {f"{name}_old": before[name] for name in changes if name in before}
    new = {f"{name}_new": value for name, value in changes.items()}
    return [changed if index is found else index for index in collection.indexes], old | new
