"""The indexes that are declared with a typed collection."""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple, TypeAlias

from zkv.client.models.mapping import ModelMapping
from zkv.client.models.queries import Translation
from zkv.documents.errors import DocumentError
from zkv.documents.methods import SortSpec, index_spec
from zkv.documents.store.indexes.specs import new_indexes
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Collection
from zkv.errors import InvalidRequest


class Index:
    """An index of a typed collection, with the arguments of `create_index`: `Index("email", unique=True)`."""

    def __init__(self, keys: SortSpec, **options: Any) -> None:
        self.keys = keys
        self.options = options


Indexes: TypeAlias = Sequence[Index | str]


class FailedBuild(NamedTuple):
    """Why a client could not create the indexes. A build reads all documents, so its writes start none for a while."""

    what: str
    store: object
    until_ms: int


class DeclaredIndexes:
    """Knows whether a collection has its declared indexes."""

    def __init__(self, mapping: ModelMapping[Any], indexes: Indexes) -> None:
        if not isinstance(indexes, list | tuple) or not all(isinstance(one, Index | str) for one in indexes):
            raise InvalidRequest('indexes is a list such as ["name", zkv.Index("email", unique=True)]')
        self._mapping = mapping
        self._indexes = [Index(one) if isinstance(one, str) else one for one in indexes]
        self._complete: Collection | None = None  # the last state of the collection that had them all
        self.failure: FailedBuild | None = None

    @cached_property
    def specs(self) -> list[Document]:
        """The indexes as the store takes them. Raises CodecError."""
        with self._mapping.refusing("a declared index is invalid"):
            return [self._spec(one) for one in self._indexes]

    def are_in(self, collection: Collection | None) -> bool:
        """Whether all indexes are ready in this state of the collection."""
        if not self._indexes:
            return True
        try:
            if collection is None or (collection is not self._complete and new_indexes(collection, self.specs)):
                return False
        except DocumentError:  # their creation reports the reason
            return False
        self._complete = collection
        return True

    def _spec(self, index: Index) -> Document:
        translation, options = Translation(self._mapping), dict(index.options)
        if "partialFilterExpression" in options:
            options["partialFilterExpression"] = translation.filter(options["partialFilterExpression"])
        for name in ("weights", "wildcardProjection"):
            if isinstance(options.get(name), Mapping):
                options[name] = translation.order(options[name])
        return decode(encode(index_spec(translation.order(index.keys), options)))
