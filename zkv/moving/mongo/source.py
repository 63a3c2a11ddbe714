"""The interface through which an import reads MongoDB, and the values that it returns."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol

from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import ID_INDEX, Namespace

Id = bytes  # the BSON of a document that has only the `_id`
VIEW: Final = "view"


class Definition(NamedTuple):
    """The name, options and indexes of a collection or view.

    `key` identifies it across renames: it is the UUID, or the name if there is no UUID. `kind` is the `type` that
    `listCollections` reports. `indexes` has the specifications by name, without the index on `_id`.
    """

    key: bytes
    namespace: Namespace
    kind: str
    options: Document
    indexes: dict[str, Document]

    @property
    def is_capped(self) -> bool:
        """Whether the order of insertion matters."""
        return bool(self.options.get("capped"))


class Changed(NamedTuple):
    """An event that says that the document `identity` has changed, in the collection with this `Definition.key`."""

    key: bytes
    identity: Id
    is_insert: bool


class Changes(NamedTuple):
    """One batch of the change stream. It says only what has changed, and the import then reads the present state.

    `documents` is in the order of the events. `changes_catalogue` says that there were other events, such as a new
    index. `position` is where the stream continues.
    """

    documents: list[Changed]
    changes_catalogue: bool
    position: Document
    has_reached_goal: bool


class CollectionGone(Exception):
    """The collection was dropped or renamed since it was listed."""


class Source(Protocol):
    """A MongoDB server to import from. Each read shows at least the changes that `changes` has returned before.

    All methods can raise ZkvError.
    """

    def notes(self) -> list[str]:
        """Return notes for the user about things that the import never copies, such as users."""

    def databases(self) -> list[str]:
        """The databases to import."""

    def definitions(self) -> list[Definition]:
        """All collections and views of these databases."""

    def count(self, collection: Definition) -> int:
        """An estimate of the number of documents."""

    def page(self, collection: Definition, after: Id | None) -> list[bytes]:
        """The next documents in the order of `_id`; none at the end. Raises CollectionGone."""

    def pages(self, collection: Definition, ids: Sequence[Id] | None = None) -> Iterator[list[bytes]]:
        """The documents with these ids, or all in their natural order. Raises CollectionGone."""

    def present_position(self) -> Document | None:
        """The position before all future changes. None: there is no change stream."""

    def set_goal(self) -> None:
        """Let the present moment be the goal of `changes`."""

    def changes(self, position: Document) -> Changes:
        """The next changes; it waits briefly for one. Raises HistoryGone if the source has dropped them."""


def definition_of(database: str, listed: Mapping[str, Any], indexes: Sequence[Document]) -> Definition:
    """The definition from the replies to `listCollections` and `listIndexes`."""
    namespace, options = Namespace(database, listed["name"]), _in_any_version(listed.get("options", {}))
    kind, uuid = listed.get("type", "collection"), listed.get("info", {}).get("uuid")
    # Without a collation, a new index would get that of the collection.
    simple = {"collation": {"locale": "simple"}} if "collation" in options else {}
    specs = {
        index["name"]: simple | {name: value for name, value in index.items() if name not in ("v", "ns", "background")}
        for index in map(_in_any_version, indexes)
        if index["name"] != ID_INDEX and not index.get("clustered")
    }
    key = bytes(uuid) if uuid is not None and kind != VIEW else b"name " + str(namespace).encode()
    return Definition(key, namespace, kind, options, specs)


def _in_any_version(options: Mapping[str, Any]) -> Document:
    """The options without the version of ICU in their collation. It describes stored keys, which no import copies."""
    if "collation" not in options:
        return dict(options)
    return {**options, "collation": {name: value for name, value in options["collation"].items() if name != "version"}}
