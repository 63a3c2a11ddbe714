"""Writes exact copies of documents to zkv, and reads what it has."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from hashlib import blake2b
from typing import Any, Final, Protocol

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.types import shown
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.bson_codec import OBJECT_TYPE, Document, decode, enclosed
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.exact_bson import only_id, with_bytes
from zkv.documents.store.layout.id_field import encoded_id
from zkv.documents.store.layout.requests import Steps
from zkv.moving.mongo.source import VIEW, Definition, Id, definition_of

Refusals = dict[Id, str]  # with the reason
SHARED_ID: Final = "several documents of the source have this _id"  # each shard of MongoDB can have one
_PAGE_DOCUMENTS: Final = 1_000


class RunSteps(Protocol):
    """A function that runs the steps of a DocumentStore operation against the cluster, and returns their result."""

    def __call__[T](self, steps: Steps[T], /) -> T: ...


class Target:
    """Reads and writes the imported collections in zkv.

    Writes bypass validators, because the source can have documents that are older than its validator.
    """

    def __init__(self, store: DocumentStore, run: RunSteps) -> None:
        self.store = store.without_validation().keeping_timestamps()
        self.run = run

    def listed(self, database: str) -> dict[Namespace, Document]:
        """Return the `listCollections` entry of each collection and view of a database in zkv, by namespace.

        The result is empty if zkv refuses the database's name.
        """
        try:
            found = self.run(self.store.list_collections(database))
        except DocumentError as error:
            if error.code != Code.InvalidNamespace:
                raise
            return {}
        return {Namespace(database, one["name"]): one for one in found if one["name"] != "system.views"}

    def keys(self, databases: Iterable[str]) -> dict[Namespace, bytes]:
        """Return the `Definition.key` of each collection and view that zkv has in these databases, by namespace."""
        listed = [one for database in dict.fromkeys(databases) for one in self.listed(database).items()]
        return {name: definition_of(name.database, one, ()).key for name, one in listed}

    def definition(self, namespace: Namespace, listed: Document) -> Definition:
        """Read the indexes of a collection in zkv, and return its Definition.

        `listed` is the collection's entry in the reply to `listCollections`.
        """
        indexes = [] if listed["type"] == VIEW else self.run(self.store.list_indexes(namespace))
        return definition_of(namespace.database, listed, indexes)

    def drop(self, namespace: Namespace) -> None:
        """Drop a collection or view, if there is one."""
        self.run(self.store.drop_collection(namespace))

    def void_earlier_writes(self, namespace: Namespace) -> None:
        """Make every write to the collection fail that was prepared before this call and has not arrived yet.

        Each write is conditional on the version of the collection's definition, and an empty `collMod` raises that
        version.
        """
        self.run(self.store.modify_collection(namespace, {}))

    def drop_index(self, namespace: Namespace, name: str) -> None:
        """Drop an index, if there is one."""
        try:
            self.run(self.store.drop_indexes(namespace, name))
        except DocumentError as error:
            if error.code != Code.IndexNotFound:
                raise

    def pages(self, namespace: Namespace, ids: Iterable[Id] | None = None) -> Iterator[list[bytes]]:
        """Yield pages of the BSON documents in zkv with these ids, or of all in their natural order."""
        filter = {} if ids is None else {"_id": {"$in": _storable(ids)}}
        cursor = self.run(self.store.find(namespace, filter=filter))
        while not cursor.is_exhausted:
            yield self.run(cursor.next_batch(_PAGE_DOCUMENTS))

    def digests(self, namespace: Namespace, ids: Iterable[Id]) -> dict[Id, bytes]:
        """Return the digest of each stored document with one of these ids.

        The result has the ids as they are stored, which can differ in type: a search for 1 also finds 1.0.
        """
        return {only_id(one): digest(one) for page in self.pages(namespace, ids) for one in page}

    def insert(self, namespace: Namespace, documents: Sequence[bytes]) -> Refusals:
        """Insert documents in their order, and return the reason for each one that zkv refuses."""
        if not documents:
            return {}
        answer = self.run(self.store.insert(namespace, documents, ordered=False))
        return {only_id(documents[one["index"]]): one["errmsg"] for one in answer.get("writeErrors", ())}

    def put(self, namespace: Namespace, documents: Sequence[bytes]) -> Refusals:
        """Insert or replace documents, and return the reason for each one that zkv refuses.

        The old version of a refused document is deleted. Otherwise it could block a value of a unique index that
        another document needs. Documents that share an id are all refused.
        """
        wanted, shared = {only_id(one): one for one in documents}, dict.fromkeys(shared_ids(documents), SHARED_ID)
        found = self.digests(namespace, wanted)
        changed = [identity for identity in found if identity in wanted and found[identity] != digest(wanted[identity])]
        if changed:
            self.run(self.store.update(namespace, [_replacement(one, wanted[one]) for one in changed], ordered=False))
            found |= self.digests(namespace, changed)
        exact = {identity for identity in found if identity in wanted and found[identity] == digest(wanted[identity])}
        self.delete(namespace, [identity for identity in found if identity not in exact or identity in shared])
        missing = [one for identity, one in wanted.items() if identity not in exact and identity not in shared]
        return self.insert(namespace, missing) | shared

    def delete(self, namespace: Namespace, ids: Sequence[Id]) -> None:
        """Delete the documents with these ids in zkv. Raises DocumentError if a deletion is refused."""
        if ids:
            answer = self.run(self.store.delete(namespace, [{"q": decode(one), "limit": 1} for one in ids]))
            for error in answer.get("writeErrors", ()):
                raise DocumentError(f"{namespace}: {error['errmsg']}", error["code"])


def shared_ids(documents: Iterable[bytes]) -> list[Id]:
    """Return each id that more than one of the documents has."""
    return [identity for identity, count in Counter(map(only_id, documents)).items() if count > 1]


def digest(content: bytes) -> bytes:
    """Return a hash of a document's bytes, by which copies are compared."""
    return blake2b(content, digest_size=16).digest()


def described(namespace: Namespace, identity: Id) -> str:
    """Return the text that names a document in a report."""
    return f"{namespace}, _id {shown(decode(identity)['_id'])[:200]}"


def _storable(ids: Iterable[Id]) -> list[Any]:
    """Decode the `_id` values of these ids, and leave out those that no document in zkv can have."""
    values = []
    for identity in ids:
        with suppress(DocumentError):
            value = decode(identity)["_id"]
            encoded_id(value)
            values.append(value)
    return values


def _replacement(identity: Id, content: bytes) -> Document:
    statement = enclosed(b"%cq\0%b%cu\0%b" % (OBJECT_TYPE, identity, OBJECT_TYPE, content))
    try:
        return with_bytes(decode(statement), statement)
    except DocumentError:  # the statement is refused, and the insert then tells why
        return {}
