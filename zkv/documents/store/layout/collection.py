"""What the catalogue knows of a collection: its id, its buckets and its indexes."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from bson.binary import UUID_SUBTYPE, Binary

from zkv.documents.collation import Collation
from zkv.documents.collation.options import approximate_collation, stored_collation
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.keys import INDEXES, ROOT, bucket_of, bucket_prefixes, index_prefix
from zkv.documents.values.order import OBJECT, STRING

ID_INDEX = "_id_"
HASHED_ID: Mapping[str, Any] = {"_id": "hashed"}
_EARLIER_MAX = 100  # a cursor survives so many changes of the options between two of its pages


class Namespace(NamedTuple):
    """A database and a collection in it."""

    database: str
    collection: str

    def __str__(self) -> str:
        return f"{self.database}.{self.collection}"


class Index(NamedTuple):
    """An index. Its `number` is never used for another index of the collection.

    `fields`: (path, descending). `options`: what `createIndexes` was given beside the key and the name. `is_ready`: all
    documents have their entries. `is_multikey`: a document may have several entries. `build`: equal in the unready
    indexes of one command, which become ready or are dropped together. `has_progress_rows`: the build has had its row
    in each bucket from its start, unlike one of release 0.2.0. `kind`: a name of `KINDS`; empty: an ordinary index.
    `library`: the version of Snowball, ICU or the collation table that the entries depend on, if any.
    `array_places`: the places in `fields` at which the entries of one document can differ; None: any. A gateway of
    release 0.2.0 would not maintain them, so an index has them only if `is_upgraded` held at its creation.
    `failed_renewal`: the newer library with which it could not be rebuilt, and the error; empty: there was none.
    """

    number: int
    name: str
    fields: tuple[tuple[str, bool], ...]
    options: Mapping[str, Any]
    is_ready: bool = True
    is_multikey: bool = False
    build: int = 0
    has_progress_rows: bool = False
    kind: str = ""
    library: str = ""
    array_places: tuple[int, ...] | None = None
    failed_renewal: tuple[str, ...] = ()

    def has_array(self, place: int) -> bool:
        """Whether a document may have several values in the field at this place."""
        return self.is_multikey and (self.array_places is None or place in self.array_places)

    def as_multikey(self, array_places: Sequence[int]) -> "Index":
        """The index as it must be before it gets a document with several values at these places."""
        known = self.array_places
        places = None if known is None else tuple(sorted({*known, *array_places}))
        return self._replace(is_multikey=True, array_places=places)

    @property
    def is_unique(self) -> bool:
        """Whether no two documents can have the same values."""
        return bool(self.options.get("unique"))

    @property
    def is_sparse(self) -> bool:
        """Whether documents without all of the fields have no entry."""
        return bool(self.options.get("sparse"))

    @property
    def partial_filter(self) -> Mapping[str, Any] | None:
        """The filter of the documents that have entries; None: all."""
        given: Mapping[str, Any] | None = self.options.get("partialFilterExpression")
        return given

    @property
    def collation(self) -> Collation | None:
        """How the entries compare strings; None: by their bytes. If they are approximate, no query has it."""
        return approximate_collation(self.options["collation"]) if self.is_approximate else self.declared_collation

    @property
    def declared_collation(self) -> Collation | None:
        """The collation that the index was created with."""
        given = self.options.get("collation")
        return stored_collation(given) if given else None

    @property
    def is_approximate(self) -> bool:
        """Whether the entries have the collation keys of releases 0.2.0 and 0.3.0, which recorded no library."""
        return not self.library and bool(self.options.get("collation"))

    @property
    def prefix(self) -> bytes:
        """What follows the prefix of a bucket in each entry."""
        return index_prefix(self.number, is_unique=self.is_unique)

    @property
    def key_pattern(self) -> Document:
        """The fields as `createIndexes` was given them."""
        given = self.options.get("key")
        return dict(given) if given else {path: -1 if descending else 1 for path, descending in self.fields}

    @property
    def listed(self) -> Document:
        """The index as `listIndexes` returns it."""
        options = {name: value for name, value in self.options.items() if name != "key"}
        return {"v": 2, "key": self.key_pattern, "name": self.name, **options}


class Collection(NamedTuple):
    """A collection as of the versions of its index rows: one row for each of `roots`.

    A write requires these versions, so it keeps exactly the indexes that the collection has. `next_index` is the number
    of the next new index. `validation`: see `validation_of`. `name_versions`: the versions that its row of the
    catalogue had before changes of the options, then the present one. `former`: the collections that had its name
    lately, for `former_prefixes`; None: no attempt of a retryable write can have ended elsewhere.

    `root_prefixes`: none, unless its buckets can be cut. `earlier_count`: its documents when it got roots.
    `declared_key`: the one that `shardCollection` was given.
    """

    namespace: Namespace
    id: bytes
    uuid: bytes
    options: Mapping[str, Any]
    prefixes: tuple[bytes, ...]
    indexes: tuple[Index, ...] = ()
    next_index: int = 1
    versions: tuple[int, ...] = ()
    validation: bytes = b""
    name_versions: tuple[int, ...] = ()
    former: bytes | None = None
    root_prefixes: tuple[bytes, ...] = ()
    earlier_count: int = 0
    declared_key: Mapping[str, Any] | None = None
    is_shard_key_unique: bool = False

    @property
    def roots(self) -> tuple[bytes, ...]:
        """For each bucket, the prefix of its index row, count, descriptions and sessions."""
        return self.root_prefixes or self.prefixes

    @property
    def has_roots(self) -> bool:
        """Whether the rows of a bucket can be in several shards, so that their versions do not compare."""
        return bool(self.root_prefixes)

    def with_roots(self) -> "Collection":
        """The same collection with a root for each bucket."""
        return self._replace(root_prefixes=bucket_prefixes(self.id + ROOT, is_sharded=self.is_sharded))

    @property
    def shard_key(self) -> Mapping[str, Any] | None:
        """The key that clients see; None: they see an unsharded collection. It does not place documents."""
        return self.declared_key or (HASHED_ID if self.is_sharded else None)

    def entry_prefix(self, bucket: int, index: Index) -> bytes:
        """The prefix of the entries of a bucket's documents. The first bucket has all of a unique index."""
        return self.prefixes[0 if index.is_unique else bucket] + index.prefix

    @property
    def ready_indexes(self) -> list[Index]:
        """The indexes that clients see beside that of `_id`, which has entries only if there is a default collation."""
        return [index for index in self.indexes if index.is_ready and index.name != ID_INDEX]

    @property
    def listed_id_index(self) -> Document:
        """The index of `_id` as `listIndexes` returns it."""
        given = self.options.get("collation") or {}
        return {"v": 2, "key": {"_id": 1}, "name": ID_INDEX, **({"collation": given} if "strength" in given else {})}

    @property
    def collation(self) -> Collation | None:
        """How commands and indexes without a collation compare strings; None: by their bytes."""
        if "collation" not in self.options:
            return None
        return next((index.declared_collation for index in self.indexes if index.name == ID_INDEX), None)

    def folds_id(self, encoded_id: bytes) -> bool:
        """Whether an `_id` with another encoding can equal this one in the default collation."""
        return "collation" in self.options and encoded_id[0] in (STRING, OBJECT) and self.collation is not None

    def index_numbered(self, number: int) -> Index | None:
        """The index with this number, ready or not."""
        return next((index for index in self.indexes if index.number == number), None)

    def continues(self, earlier: "Collection") -> bool:
        """Whether this is a later state of `earlier`, with no drop, rename or restore in between."""
        return self.id == earlier.id and earlier.name_versions[-1] in self.name_versions

    @property
    def uuid_value(self) -> Binary:
        """The `uuid` as BSON has it."""
        return Binary(self.uuid, UUID_SUBTYPE)

    @property
    def is_sharded(self) -> bool:
        """Whether the documents are spread over several buckets."""
        return len(self.prefixes) > 1

    def bucket(self, content: bytes) -> int:
        """The bucket of an encoded `_id` or of a session."""
        return bucket_of(content, len(self.prefixes))


def encode_name_row(collection: Collection) -> bytes:
    """The value of a collection's row in the catalogue."""
    row: Document = {"id": collection.id, "uuid": collection.uuid, "sharded": collection.is_sharded}
    if collection.has_roots:
        row["heads"] = True
    if collection.declared_key is not None:
        row |= {"key": dict(collection.declared_key), "unique": collection.is_shard_key_unique}
    return encode({**row, "options": dict(collection.options), "earlier": collection.name_versions[-_EARLIER_MAX:]})


def decode_name_row(namespace: Namespace, value: bytes, version: int) -> Collection:
    """The collection without its indexes."""
    row = decode(value)
    prefixes = bucket_prefixes(row["id"], is_sharded=row["sharded"])
    versions = (*map(int, row.get("earlier", ())), version)
    found = Collection(namespace, row["id"], bytes(row["uuid"]), row["options"], prefixes, name_versions=versions)
    found = found._replace(declared_key=row.get("key"), is_shard_key_unique=row.get("unique", False))
    return found.with_roots() if row.get("heads") else found


def encode_former(collection: Collection) -> bytes:
    """The former collections of the name, after this one has lost it. A `*` follows the id of a sharded one."""
    return b" ".join(_all_former(collection)[: limits.FORMER_COLLECTIONS_MAX])


def forgotten_prefixes(collection: Collection) -> list[bytes]:
    """The `roots` of the former collections that `encode_former` leaves out."""
    return former_prefixes(b" ".join(_all_former(collection)[limits.FORMER_COLLECTIONS_MAX :]))


def _all_former(collection: Collection) -> list[bytes]:
    own = collection.id + (ROOT if collection.has_roots else b"") + (b"*" if collection.is_sharded else b"")
    return [own, *(former for former in (collection.former or b"").split() if former != own)]


def former_prefixes(former: bytes) -> list[bytes]:
    """The `roots` of the former collections."""
    return [one for old in former.split() for one in bucket_prefixes(old.rstrip(b"*"), is_sharded=old.endswith(b"*"))]


def encode_indexes(indexes: Sequence[Index], next_index: int, validation: bytes) -> bytes:
    """The value of the index rows."""
    return encode(
        {
            "next": next_index,
            "validation": validation,
            "indexes": [
                {
                    "number": index.number,
                    "name": index.name,
                    "fields": [[path, descending] for path, descending in index.fields],
                    "options": _stored_options(index),
                    "ready": index.is_ready,
                    "multikey": index.is_multikey,
                    **({} if index.array_places is None else {"arrays": index.array_places}),
                    **({"failed": index.failed_renewal} if index.failed_renewal else {}),
                    **({} if index.is_ready else {"build": index.build, "progress": index.has_progress_rows}),
                }
                for index in indexes
            ],
        }
    )


def _stored_options(index: Index) -> Document:
    """The options in the row. A gateway of 0.2.0 would give an index of a new kind or collation wrong entries.

    So it finds a collation that it refuses, and a filter, which makes it compute the entries for each write.
    """
    is_new_collation = index.name == ID_INDEX or {"collation", "partialFilterExpression"} <= index.options.keys()
    if not (index.kind or index.library or is_new_collation):
        return dict(index.options)
    refused = {"collation": {"locale": f"of the index {index.name} (use a gateway of zkv 0.3.0)"}}
    own = {"kind": index.kind, "library": index.library, "own": dict(index.options)}
    return {**refused, "partialFilterExpression": {}, **own}


def with_indexes(collection: Collection, value: bytes, versions: Sequence[int]) -> Collection:
    """The collection with the indexes in the value of an index row."""
    content = decode(value)
    indexes = tuple(
        Index(
            row["number"],
            row["name"],
            tuple((path, descending) for path, descending in row["fields"]),
            row["options"].get("own", row["options"]),
            row["ready"],
            row["multikey"],
            0 if row["ready"] else row.get("build", row["number"]),
            not row["ready"] and row.get("progress", False),
            row["options"].get("kind", ""),
            row["options"].get("library", ""),
            tuple(row["arrays"]) if "arrays" in row else None,
            tuple(row.get("failed", ())),
        )
        for row in content["indexes"]
    )
    return collection._replace(
        indexes=indexes,
        next_index=content["next"],
        versions=tuple(versions),
        validation=content.get("validation", b""),
    )


def index_row_keys(prefixes: Sequence[bytes]) -> list[bytes]:
    """The keys of the index rows."""
    return [prefix + INDEXES for prefix in prefixes]
