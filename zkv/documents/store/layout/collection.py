"""What the catalogue knows of a collection: its id, its buckets and its indexes."""

from collections.abc import Hashable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

from bson.binary import UUID_SUBTYPE, Binary

from zkv.core.formats import tenants
from zkv.core.formats.tenant_spellings import shown
from zkv.documents.collation import Collation
from zkv.documents.collation.options import approximate_collation, stored_collation
from zkv.documents.scalars.types import TYPE_NUMBERS
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.buckets import bucket_of, bucket_prefixes
from zkv.documents.store.layout.keys import COLLECTION_ID_BYTES, HAS_ROOT, INDEXES, ROOT, index_prefix
from zkv.documents.values.order import OBJECT, STRING

ModelRecord = tuple[str, str, str]  # see `zkv.client.models.records`
ID_INDEX = "_id_"
GUARD_FIELDS = (("zkv:guard", False), ("_id", False))  # those of each guard index: see `indexes.guard_indexes`
HASHED_ID: Mapping[str, Any] = {"_id": "hashed"}
# The condition of a partial index that leaves out null. An index sees the three deprecated types as other ones.
NOT_NULL: Final = {"$type": [name for name in TYPE_NUMBERS if name not in ("null", "undefined", "dbPointer", "symbol")]}
COMPANION: Final = ".with-nulls-"  # in the name of an index: see `indexes.companions`
_DECOY_NUMBER: Final = 0xC000  # see `_without_decoys`
CHANGEABLE: Final = ("expireAfterSeconds", "hidden")  # the options of an index that `collMod` can set
_NO_RENEWAL: Final = ("ICU 9999", "it needs a gateway of zkv 0.7.0")  # stored beside a decoy; it is no failure
_NO_VALIDATION: Final[Document] = {"validator": {}, "moderate": False, "before": False}
_SHARED_BYTES_MAX: Final = 16 * 1024
_EARLIER_MAX = 100  # a cursor survives so many changes of the options between two of its pages


class Namespace(NamedTuple):
    """A database and a collection in it."""

    database: str
    collection: str

    def __str__(self) -> str:
        """The name for users and drivers. It is never stored, because it spells a tenant's database differently."""
        database = self.database
        return f"{shown(database) if '%' in database else database}.{self.collection}"


class Index(NamedTuple):
    """The definition and the state of one index, as the index row stores them.

    Invariant: a `number` is never used again for another index of the collection, so entries of a dropped index cannot
    be taken for those of a new one.

    - `fields`: the pairs (path, descending) of the key.
    - `options`: what `createIndexes` was given beside the name.
    - `is_ready`: all documents have their entries, so queries may use the index.
    - `is_multikey`: a document may have several entries, or values that are too long to keep their order.
    - `build`: a number that the unready indexes of one command share. They become ready together, or are dropped
      together.
    - `has_progress_rows`: the build has had a progress row in each bucket from its start.
    - `kind`: a name of `KINDS`, such as "text". It is empty for an ordinary index.
    - `library`: the version of Snowball, ICU or the collation table that the entries depend on, if any.
    - `array_places`: the positions in `fields` at which the entries of one document can differ; None means any
      position. A stored index without the field `arrays` has None.
    - `failed_renewal`: after a failed rebuild with a newer library, that library and the error. Otherwise it is empty.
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
        """Whether a document may have several values in the field at this position of `fields`."""
        return self.is_multikey and (self.array_places is None or place in self.array_places)

    def as_multikey(self, array_places: Sequence[int]) -> "Index":
        """Return the index marked as multikey, for a document with several values at these positions of `fields`."""
        known = self.array_places
        places = None if known is None else tuple(sorted({*known, *array_places}))
        return self._replace(is_multikey=True, array_places=places)

    @property
    def is_unique(self) -> bool:
        """Whether the index forbids two documents to have the same values in its fields."""
        return bool(self.options.get("unique"))

    @property
    def is_sparse(self) -> bool:
        """Whether a document that has none of the indexed fields gets no entry."""
        return bool(self.options.get("sparse"))

    @property
    def partial_filter(self) -> Mapping[str, Any] | None:
        """The filter that a document must match to get entries, or None if the index is not partial."""
        given: Mapping[str, Any] | None = self.options.get("partialFilterExpression")
        return given

    @property
    def allows_many_nulls(self) -> bool:
        """Whether this is a unique index that leaves out null, as models declare it for optional fields."""
        return self.is_unique and NOT_NULL in (self.partial_filter or {}).values()

    def with_nulls(self) -> "Index":
        """Return the index without its NOT_NULL conditions."""
        options = dict(self.options)
        given = options.pop("partialFilterExpression", {})
        if own := {path: condition for path, condition in given.items() if condition != NOT_NULL}:
            options["partialFilterExpression"] = own
        return self._replace(options=options)

    @property
    def collation(self) -> Collation | None:
        """The collation in which the entries compare strings, or None if they compare bytes.

        An approximate index returns a collation that no query has. So no query uses it to compare strings.
        """
        return approximate_collation(self.options["collation"]) if self.is_approximate else self.declared_collation

    @property
    def declared_collation(self) -> Collation | None:
        """The collation that the index was created with, or None if it has none."""
        given = self.options.get("collation")
        return stored_collation(given) if given else None

    @property
    def is_approximate(self) -> bool:
        """Whether the entries have the keys of `approximate_keys`. Such an index has a collation, but no library."""
        return not self.library and bool(self.options.get("collation"))

    @property
    def prefix(self) -> bytes:
        """The bytes that follow the prefix of a bucket in the key of each entry."""
        return index_prefix(self.number, is_unique=self.is_unique)

    @property
    def key_pattern(self) -> Document:
        """The `key` of the index specification: each path with 1, -1, or a kind such as "2dsphere"."""
        given = self.options.get("key")
        return dict(given) if given else {path: -1 if descending else 1 for path, descending in self.fields}

    @property
    def listed(self) -> Document:
        """The specification of the index. The gateway converts it by `all_for_mongodb`."""
        options = {name: value for name, value in self.options.items() if name != "key"}
        return {"v": 2, "key": self.key_pattern, "name": self.name, **options}


class TextReader(NamedTuple):
    """A model that reads a text at a unique `path` as the class named `kind`: see `writing.text_marks`.

    Each of the `tags` is a field's name, followed by its allowed texts. `required` only keeps its place in the row.
    """

    path: str
    kind: str
    required: tuple[str, ...]
    tags: tuple[tuple[str, ...], ...]


class Collection(NamedTuple):
    """What a client knows about one collection: where its rows are, its options and its indexes.

    The object is immutable, and can be out of date. Invariant: each change of the collection gives its index rows new
    versions, and each write requires the `versions` that it has seen. So a write maintains exactly the indexes that
    exist when it commits.

    - `id`: the random bytes that begin all keys of the collection.
    - `prefixes`: the key prefix of each bucket.
    - `next_index`: the number that the next new index gets.
    - `versions`: the version of the index row of each bucket, in the order of `roots`.
    - `validation`: the encoded validator; see `validation_of`.
    - `name_versions`: the versions of the collection's row in the catalogue. Those from before changes of the options
      come first, and the present one is last.
    - `former`: the collections that had this name lately, encoded for `former_prefixes`. If it is None, no attempt of a
      retryable write can have stored its outcome elsewhere.
    - `root_prefixes`: the prefix of each bucket root. It is empty until the buckets get roots.
    - `earlier_count`: the number of documents when the buckets got their roots. The counts in the roots start at 0.
    - `declared_key`: the shard key that `shardCollection` was given.
    - `placement`: the fields of that key whose hash chooses a document's bucket. If it is empty, that of `_id` does.
    - `cleared_at`: the value of `next_index` when all indexes were last dropped at once.
    - `records`: what all its models must agree on.
    - `text_readers`: the migrated models that read a text in `_id` or a unique index as another type.
    - `has_text`: whether a document may have text at a path; see `writing.text_marks`. An absent path can have text.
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
    placement: tuple[str, ...] = ()
    cleared_at: int = 0
    records: frozenset[ModelRecord] = frozenset()
    text_readers: frozenset[TextReader] = frozenset()
    has_text: Mapping[str, bool] = {}

    @property
    def roots(self) -> tuple[bytes, ...]:
        """For each bucket, the prefix of its index row, count, descriptions and sessions.

        That is the bucket root if there is one, and else the bucket itself.
        """
        return self.root_prefixes or self.prefixes

    @property
    def family(self) -> Hashable:
        """What the collections share whose equal indexes give equal plans: those of one name in an app's tenants."""
        if len(self.id) == COLLECTION_ID_BYTES or self.options:
            return self.id
        return self.namespace.database.partition(tenants.SEPARATOR)[0], self.namespace.collection

    @property
    def has_roots(self) -> bool:
        """Whether the buckets have roots. Their rows can then be in several shards, whose versions are unrelated."""
        return bool(self.root_prefixes)

    @property
    def root_marks(self) -> list[bytes]:
        """The keys of the rows HAS_ROOT. A client reads them before it uses the roots or cuts a bucket (rule 65)."""
        return [prefix + HAS_ROOT for prefix in self.prefixes]

    @property
    def may_have_text_id(self) -> bool:
        """Whether the `_id` of a document can be a text, as long as this state is current."""
        return self.has_text.get("_id", True)

    def with_roots(self) -> "Collection":
        """Return the same collection with a root for each bucket."""
        return self._replace(root_prefixes=bucket_prefixes(self.id + ROOT, is_sharded=self.is_sharded))

    @property
    def shard_key(self) -> Mapping[str, Any] | None:
        """The shard key that clients see, or None for an unsharded collection."""
        return self.declared_key or (HASHED_ID if self.is_sharded else None)

    @property
    def is_in_one_shard(self) -> bool:
        """Whether the collection has one bucket, which cannot have been cut."""
        return len(self.prefixes) == 1 and not self.has_roots

    def entry_prefix(self, bucket: int, index: Index) -> bytes:
        """The key prefix of the entries that the documents of this bucket have in the index."""
        return self.prefixes[0 if bucket and self.is_global(index) else bucket] + index.prefix

    def is_global(self, index: Index) -> bool:
        """Whether all entries of the index are in the first bucket, so that equal values meet at the same key.

        A unique index needs that, unless equal entries imply equal placing fields, and so the same bucket.
        """
        if not index.is_unique:
            return False
        if not self.placement or index.kind or index.options.get("collation"):
            return True
        return not set(self.placement) <= {path for path, _ in index.fields}

    @property
    def ready_indexes(self) -> list[Index]:
        """The indexes that clients see, without the index of `_id`, companions and guard indexes.

        The index of `_id` is among `indexes` only if the collection has a default collation. Otherwise the keys of the
        documents serve as that index.
        """
        return [one for one in self.usable_indexes if COMPANION not in one.name]

    @property
    def usable_indexes(self) -> list[Index]:
        """The `ready_indexes` with their companions."""
        return [one for one in self.indexes if one.is_ready and one.name != ID_INDEX and one.fields != GUARD_FIELDS]

    @property
    def listed_id_index(self) -> Document:
        """The index of `_id` as `listIndexes` returns it."""
        given = self.options.get("collation") or {}
        return {"v": 2, "key": {"_id": 1}, "name": ID_INDEX, **({"collation": given} if "strength" in given else {})}

    @property
    def collation(self) -> Collation | None:
        """The default collation for commands and indexes, or None if strings compare by their bytes."""
        if "collation" not in self.options:
            return None
        return next((index.declared_collation for index in self.indexes if index.name == ID_INDEX), None)

    def folds_id(self, encoded_id: bytes) -> bool:
        """Whether the default collation can make this `_id` equal to an `_id` with other bytes, as "a" and "A"."""
        return "collation" in self.options and encoded_id[0] in (STRING, OBJECT) and self.collation is not None

    def index_numbered(self, number: int) -> Index | None:
        """Return the index with this number, ready or not, or None if the collection has no such index."""
        return next((index for index in self.indexes if index.number == number), None)

    def continues(self, earlier: "Collection") -> bool:
        """Whether this is a later state of `earlier`, with no drop, rename or restore in between."""
        return self.id == earlier.id and earlier.name_versions[-1] in self.name_versions

    @property
    def uuid_value(self) -> Binary:
        """The collection's `uuid` as a BSON binary value of the UUID subtype, as replies show it."""
        return Binary(self.uuid, UUID_SUBTYPE)

    @property
    def is_sharded(self) -> bool:
        """Whether the documents are spread over several buckets."""
        return len(self.prefixes) > 1

    def bucket(self, content: bytes) -> int:
        """The number of the bucket for `content`: an encoded `_id`, the id of a session, or placing fields.

        With a `placement`, the bucket for an `_id` has only the document's locator.
        """
        return bucket_of(content, len(self.prefixes))


def encode_name_row(collection: Collection) -> bytes:
    """Encode a collection's row in the catalogue: its id, UUID, sharding and options, but not its indexes."""
    row: Document = {"id": collection.id, "uuid": collection.uuid, "sharded": collection.is_sharded}
    if collection.has_roots:
        row["heads"] = True
    if collection.declared_key is not None:
        row |= {"key": dict(collection.declared_key), "unique": collection.is_shard_key_unique}
    if collection.placement:  # a placement implies buckets, whatever `sharded` says
        row |= {"sharded": False, "placement": list(collection.placement)}
    return encode({**row, "options": dict(collection.options), "earlier": collection.name_versions[-_EARLIER_MAX:]})


def decode_name_row(namespace: Namespace, value: bytes, version: int) -> Collection:
    """Decode a collection's row in the catalogue. The result has no indexes yet: `with_indexes` adds them."""
    row = decode(value)
    prefixes = bucket_prefixes(row["id"], is_sharded=row["sharded"] or "placement" in row)
    versions = (*map(int, row.get("earlier", ())), version)
    found = Collection(namespace, row["id"], bytes(row["uuid"]), row["options"], prefixes, name_versions=versions)
    found = found._replace(declared_key=row.get("key"), is_shard_key_unique=row.get("unique", False))
    if "placement" in row:
        found = found._replace(placement=tuple(row["placement"]))
    return found.with_roots() if row.get("heads") else found


def encode_former(collection: Collection) -> bytes:
    """Encode the list of former collections that the name has after this collection has lost it.

    The list has at most FORMER_COLLECTIONS_MAX ids, the newest first. A `!` follows the id of a collection with bucket
    roots, and then a `*` that of a sharded collection.
    """
    return b" ".join(_all_former(collection)[: limits.FORMER_COLLECTIONS_MAX])


def forgotten_prefixes(collection: Collection) -> list[bytes]:
    """The `roots` of the oldest former collections, which no longer fit into the list of `encode_former`."""
    return former_prefixes(b" ".join(_all_former(collection)[limits.FORMER_COLLECTIONS_MAX :]))


def _all_former(collection: Collection) -> list[bytes]:
    own = collection.id + (ROOT if collection.has_roots else b"") + (b"*" if collection.is_sharded else b"")
    return [own, *(former for former in (collection.former or b"").split() if former != own)]


def former_prefixes(former: bytes) -> list[bytes]:
    """Decode a result of `encode_former` to the `roots` of all collections in it."""
    return [one for old in former.split() for one in bucket_prefixes(old.rstrip(b"*"), is_sharded=old.endswith(b"*"))]


def encode_indexes(collection: Collection) -> bytes:
    """Encode the value of the index row, which is the same in all buckets.

    It repeats a placement, for the repair of a lost name. The indexes are then in the field `placed`.
    """
    placed = {"key": collection.declared_key, "placement": collection.placement} if collection.placement else {}
    return encode(
        {
            **placed,
            **({"cleared": collection.cleared_at} if collection.cleared_at else {}),
            "next": collection.next_index,
            "validation": _with_model_records(collection),
            "placed" if placed else "indexes": [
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
                for index in collection.indexes
            ],
        }
    )


def _with_model_records(collection: Collection) -> bytes:
    """Encode the validator, with the records of models in its field `models`."""
    if not (collection.records or collection.text_readers or collection.has_text):
        return collection.validation
    records = [sorted(collection.records), sorted(collection.text_readers), sorted(collection.has_text.items())]
    return encode({"models": records, **(decode(collection.validation) if collection.validation else _NO_VALIDATION)})


def _without_model_records(stored: bytes) -> tuple[bytes, list[list[Any]]]:
    """Undo `_with_model_records`."""
    validation = decode(stored) if stored else {}
    if "models" not in validation:
        return stored, [[], [], []]
    records = validation.pop("models")
    return b"" if validation == _NO_VALIDATION else encode(validation), records


def _without_decoys(stored: Sequence[Index]) -> tuple[Index, ...]:
    """Remove the decoy without entries that a stored row can have before each index that allows many nulls.

    The index takes the options of its decoy, because a `collMod` can have changed only these.
    """
    decoys = {one.name: one.options for one in stored if _is_decoy(one)}
    indexes = []
    for index in stored:
        if index.name not in decoys:
            indexes.append(index)
        elif not _is_decoy(index):
            changed = {name: value for name, value in decoys[index.name].items() if name in CHANGEABLE}
            indexes.append(index._replace(options={**index.options, **changed}))
    return tuple(indexes)


def _is_decoy(index: Index) -> bool:
    return index.number == _DECOY_NUMBER and index.kind == "2dsphere" and index.kind not in index.key_pattern.values()


def _stored_options(index: Index) -> Document:
    """The options of an index as the index row stores them. Beside a kind or a library, they are in the field `own`."""
    if index.kind or index.library:
        return {"kind": index.kind, "library": index.library, "own": dict(index.options)}
    return dict(index.options)


def with_indexes(collection: Collection, value: bytes, versions: Sequence[int]) -> Collection:
    """Return the collection with the indexes and the validator that are decoded from the value of an index row."""
    fields = _shared_fields(value) if len(value) <= _SHARED_BYTES_MAX else _index_row_fields(value)
    return collection._replace(versions=tuple(versions), **fields)


@lru_cache(maxsize=1_024)
def _shared_fields(value: bytes) -> Mapping[str, Any]:
    """Decode an index row once for all collections that have it, as those of many tenants do."""
    return _index_row_fields(value)


def _index_row_fields(value: bytes) -> Mapping[str, Any]:
    content, placed = decode(value), {}
    if "placed" in content:
        content["indexes"] = content["placed"]
        placed = {"declared_key": content["key"], "placement": tuple(content["placement"])}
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
            tuple(row["failed"]) if "failed" in row and row["failed"] != list(_NO_RENEWAL) else (),
        )
        for row in content["indexes"]
    )
    validation, (records, readers, has_text) = _without_model_records(content.get("validation", b""))
    return dict(
        placed,
        indexes=_without_decoys(indexes),
        next_index=content["next"],
        cleared_at=content.get("cleared", 0),
        records=frozenset((kind, path, name) for kind, path, name in records),
        text_readers=frozenset(
            TextReader(path, kind, tuple(required), tuple(map(tuple, tags))) for path, kind, required, tags in readers
        ),
        has_text=dict(has_text),
        validation=validation,
    )


def index_row_keys(prefixes: Sequence[bytes]) -> list[bytes]:
    """The key of the index row under each of these prefixes."""
    return [prefix + INDEXES for prefix in prefixes]
