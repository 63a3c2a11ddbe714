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
        """Whether this is a capped collection, whose copy must keep the documents in the order of insertion."""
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
        """Return the names of the source's databases that the import covers."""

    def definitions(self) -> list[Definition]:
        """Return the present definition of each collection and view in the databases that the import covers."""

    def count(self, collection: Definition) -> int:
        """Return an estimate of the number of documents in the collection, or 0 if it is gone."""

    def page(self, collection: Definition, after: Id | None) -> list[bytes]:
        """Read the next page of BSON documents in the order of `_id`, after the id `after` or from the start.

        The page is empty at the end. Raises CollectionGone.
        """

    def pages(self, collection: Definition, ids: Sequence[Id] | None = None) -> Iterator[list[bytes]]:
        """Yield pages of the BSON documents with these ids, or of all documents in their natural order.

        Raises CollectionGone.
        """

    def present_position(self) -> Document | None:
        """Return the position in the change stream before all future changes, or None if the source has no stream."""

    def set_goal(self) -> None:
        """Make the source's present moment the goal. `changes` reports when it has returned all events up to it."""

    def changes(self, position: Document) -> Changes:
        """Read the next batch of the change stream after `position`. If there is no event, wait briefly for one.

        Raises HistoryGone if the source no longer has the changes since that position.
        """


def definition_of(database: str, listed: Mapping[str, Any], indexes: Sequence[Document]) -> Definition:
    """Build a Definition from one entry of `listCollections` and the entries of `listIndexes`.

    The index on `_id`, a clustered index and fields such as format versions are left out.
    """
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
    """Return the options without the version of ICU in their collation.

    That version describes stored keys, which no import copies.
    """
    if "collation" not in options:
        return dict(options)
    return {**options, "collation": {name: value for name, value in options["collation"].items() if name != "version"}}
