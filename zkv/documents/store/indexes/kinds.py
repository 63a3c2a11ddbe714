"""Lists the special kinds of indexes, and finds the kind that a key pattern asks for."""

from collections.abc import Mapping
from itertools import starmap
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.indexes.geo import FLAT, SPHERE
from zkv.documents.store.indexes.kind import Kind
from zkv.documents.store.indexes.text import TEXT
from zkv.documents.store.indexes.wildcard import WILDCARD

_ALL: Final[tuple[Kind, ...]] = (TEXT, WILDCARD, SPHERE, FLAT)  # the first that claims a field has it
KINDS: Final = {kind.name: kind for kind in _ALL}


def kind_of_key(key: Mapping[str, Any]) -> Kind | None:
    """The kind that a key pattern asks for, or None for an ordinary index. Raises DocumentError for several kinds."""
    found = {kind.name: kind for kind in starmap(_claimant, key.items()) if kind is not None}
    if len(found) > 1:
        raise DocumentError("Can't use more than one index plugin for a single index.", Code.CannotCreateIndex)
    return next(iter(found.values()), None)


def _claimant(path: str, value: object) -> Kind | None:
    return next((kind for kind in _ALL if kind.claims(path, value)), None)
