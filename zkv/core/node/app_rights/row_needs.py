"""Says which rights a key, a range or a written row of the table `documents` needs. All others are forbidden.

`zkv.documents.store.layout.keys` describes the rows. Gateways act on some values with all rights. So a value that names
a database or a collection needs the right to write there, and a value in the catalogue must be well-formed.
"""

import re
from collections.abc import Callable
from typing import Any, Final

from zkv import limits
from zkv.core.access.rules import Right
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.formats.collection_ids import ID_BYTES, new_id
from zkv.core.node.app_rights.stored_values import (
    DATABASE,
    ID,
    database_in,
    database_of,
    documents_in,
    fields_in,
    id_in,
    require_fields,
)
from zkv.core.shardmap.partitioner import after_prefix

CATALOGUE: Final = b"catalogue/"

# All keys that begin with a match of one of these have the same owner.
_BY_ID: Final = rb"(?:catalogue/(?:[dfglu]|h[sw]))?"
_OF_COLLECTION: Final = re.compile(_BY_ID + rb"([0-9a-f]{%d})" % ID_BYTES)
_OF_APP: Final = re.compile(_BY_ID + rb"([0-9a-f]{%d}\.(%b)\.)" % (apps.DIGITS, apps.NAME_PATTERN.encode()))
_OF_DATABASE: Final = re.compile(rb"catalogue/(?:[anp]|hn)(%b)\0" % DATABASE)

_OUTPUT_LEASE: Final = re.compile(rb"catalogue/ltmp\.out\.[0-9a-f]{24}")  # only its database shows the random name
# A new collection reads this mark of its name's predecessor, which can be in another database by now.
_WATCH_MARK: Final = re.compile(rb"catalogue/hw%b" % ID)
_VIEW_NOTES: Final = b"catalogue/j"

_IN_BUCKET: Final = re.compile(rb"%b!?[0-9a-f]?/([a-z])" % ID)
_IN_APP: Final = re.compile(rb"[0-9a-f]+\.[^./]+\.[a-z]\.[^/]*/(?![a-z])")
_IN_PARTITION_CATALOGUE: Final = re.compile(tenants.CATALOGUE_PATTERN)
_IN_TENANT: Final = re.compile(tenants.PREFIX_PATTERN)
_GARBAGE: Final = re.compile(rb"%b(?:[0-9a-f]?/[iu]..)?" % ID, re.DOTALL)  # a collection, or an index in one bucket
_STEP: Final = re.compile(rb"%b!?[0-9a-f]?/e.{0,32}" % ID, re.DOTALL)
_UUID_BYTES: Final = 16

_NAME_FIELDS: Final[dict[str, type]] = {"id": bytes, "uuid": bytes, "sharded": bool, "options": dict, "earlier": list}
_SHARDING_FIELDS: Final[dict[str, type]] = {"heads": bool, "key": dict, "unique": bool, "placement": list}
_LOSS_FIELDS: Final[dict[str, type]] = {"heads": list, "at": int, "renamed": int}
_BUILD_FIELDS: Final[dict[str, type]] = {"database": str, "collection": str, "indexes": list, "done": int, "total": int}
_GATE_FIELDS: Final[dict[str, type]] = {"heads": list, "after": list, "names": list, "stamp": int, "lost": int}
_EVENT_FIELDS: Final[dict[str, type]] = {"operationDescription": dict, "nsType": str, "source": dict, "uuid": bytes}
_NOTE_TYPES: Final = ("create", "createIndexes", "dropIndexes", "drop", "rename", "shardCollection")
_WRITE_TYPES: Final = ("insert", "update", "replace", "delete", "home")


class Forbidden(Exception):
    """No right on a database permits the request. The text says what it tries to do."""


class RowNeeds:
    """Collects the rights that the rows of one request group need. Its methods raise Forbidden.

    - `databases`: rights on databases.
    - `collections`: rights on the database of a collection, each with a key prefix that begins with its id. An id that
      the catalogue does not list needs no right while no row has that prefix. So a user can create a collection, and
      find out that one was dropped long ago.
    - `listed`: ids that the catalogue must list, in a database to which the user may write.

    A tenant's rows and ids have the name of their app, so they need only a right in `databases` (rule 108).

    `stored` returns the present value of a row of the catalogue, or b"".
    """

    def __init__(self, stored: Callable[[bytes], bytes]) -> None:
        self.databases: set[tuple[Right, str]] = set()
        self.collections: set[tuple[Right, bytes]] = set()
        self.listed: set[bytes] = set()
        self._stored = stored
        self._gained_names: list[bytes] = []

    @property
    def changes_listings(self) -> bool:
        """Whether the group stores a name, or the mark of a drop or of garbage."""
        return bool(self.listed or self._gained_names)

    def key(self, right: Right, key: bytes) -> None:
        """Add a key that is read, checked or reserved."""
        if found := _IN_BUCKET.match(key):
            self._collection(right, found[0])
        elif not (_OUTPUT_LEASE.fullmatch(key) or (right is Right.READ and _WATCH_MARK.fullmatch(key))):
            self.prefix(right, key)

    def prefix(self, right: Right, prefix: bytes) -> bytes:
        """Add all keys that begin with `prefix`. Return the part of it that decides about their owner."""
        if found := _OF_COLLECTION.match(prefix):
            self.collections.add((right, found[1]))
        elif (found := _OF_APP.match(prefix)) and _is_of_app(found[1], found[2].decode()):
            self.databases.add((right, found[2].decode()))
        elif found := _OF_DATABASE.match(prefix):
            self.databases.add((right, found[1].decode(errors="replace")))
        else:
            raise Forbidden("use keys outside its databases")
        return found[0]

    def changes(self, prefix: bytes) -> None:
        """Add the changes of the keys that begin with `prefix`."""
        self.prefix(Right.READ, prefix)

    def range(self, start: bytes, end: bytes) -> None:
        """Add the keys [start, end), which are read. An `end` of b"" means no end."""
        kind = _IN_BUCKET.match(start)
        if kind and b"" < end <= after_prefix(kind[0]):
            self._collection(Right.READ, kind[0])
        elif not b"" < end <= after_prefix(self.prefix(Right.READ, start)):
            raise Forbidden("read a range that reaches beyond one app or collection")

    def delete(self, key: bytes) -> None:
        """Add a row that is deleted, or gets another TTL."""
        self.key(Right.WRITE, key)
        if not (key.startswith(CATALOGUE) or _IN_BUCKET.match(key) or _IN_APP.match(key) or _is_of_tenants(key)):
            raise Forbidden(f"delete the row {key[:100]!r} (its key is invalid)")

    def append(self, prefix: bytes) -> None:
        """Add a new row of an app, whose key begins with `prefix`."""
        if not _IN_APP.match(prefix + b"a") or _is_of_tenants(prefix):  # any byte can follow
            raise Forbidden("append rows outside the queues of its apps")
        self.prefix(Right.WRITE, prefix)

    def put(self, key: bytes, value: bytes | None) -> None:
        """Add a row that is stored. `value` is None if the operation does not show it."""
        try:
            if key.startswith(CATALOGUE):
                self._put_in_catalogue(key, _shown(value))
                return
            self.key(Right.WRITE, key)
            if found := _IN_BUCKET.match(key):
                self._put_in_bucket(found[0], value)
            elif found := _IN_PARTITION_CATALOGUE.match(key):
                self._put_in_partition(apps.partition_of(key), key[found.end() :], _shown(value))
            elif not _IN_APP.match(key):
                raise ValueError("its key is invalid")
        except ValueError as error:
            raise Forbidden(f"store the row {key[:100]!r} ({error})") from None

    def _collection(self, right: Right, prefix: bytes) -> None:
        """Add rows whose keys begin with `prefix`, which begins with the id of a collection."""
        if _IN_TENANT.match(prefix):
            self.prefix(right, prefix)
        else:
            self.collections.add((right, prefix))

    def _put_in_partition(self, partition: str, rest: bytes, value: bytes) -> None:
        """A row of a partition's catalogue must concern a tenant and collections of that partition."""
        size = 2 if rest.startswith(b"h") else 1
        kind, subject = rest[:size], rest[size:]
        ids: list[Any] = []
        if kind in (upkeep.LIBRARY, upkeep.WORK, upkeep.EXPIRY, upkeep.LEASE):
            return  # their reader acts only on rows with the partition's prefix
        if kind == tenants.TENANT_ROW:
            tenants.decode_record(value)
            tenant = (apps.app_in(partition), subject.decode()) if tenants.is_name(subject.decode()) else None
        else:
            tenant = tenants.tenant_of(subject.partition(b"\0")[0].decode())
            ids = _ids_in_row(kind, subject, value)
        if tenant is None or tenants.partition_of(*tenant) != partition:
            raise ValueError("it names no tenant of its partition")
        if any(apps.partition_of(id_in(one)) != partition for one in ids):
            raise ValueError("it names a collection outside its partition")

    def _put_in_bucket(self, prefix: bytes, value: bytes | None) -> None:
        """Change streams take the names of their events from these three kinds of rows."""
        bucket, kind = prefix[:-1], prefix[-1:]
        if kind == b"e":
            for description in documents_in(_shown(value)):
                self._description(description)
                if "step" in description:
                    self._step(bucket, description["step"])
        elif kind == b"j":
            if not value:
                raise ValueError("it has no note")
            for note in documents_in(value):
                self._note(note)
        elif kind == b"r":
            self._writes_to(database_in(_shown(value)))

    def _description(self, description: dict[str, Any]) -> None:
        if description.get("type") == "rename":
            require_fields(description, {"type": str, "ns": dict, "to": dict}, {})
            self._writes_to(database_of(description["ns"]))
            self._writes_to(database_of(description["to"]))
        elif description.get("type") not in _WRITE_TYPES or "_id" not in description or "ns" in description:
            raise ValueError("it describes no write of a document")

    def _step(self, bucket: bytes, step: Any) -> None:
        """The streams of all databases follow the keys in the step of a transaction."""
        if not isinstance(step, list) or len(step) not in (4, 6) or {*map(type, step[1:])} != {bytes}:
            raise ValueError("its step is invalid")
        keys = [key for key in step[2:] if key]
        is_short = len(bucket + step[1]) <= limits.KEY_BYTES_MAX
        if not isinstance(step[0], int) or not is_short or not all(map(_STEP.fullmatch, keys)):
            raise ValueError("its step is invalid")
        for key in keys:
            self.key(Right.WRITE, key)

    def _note(self, note: dict[str, Any]) -> None:
        kind = note.pop("type", None)
        if kind == "gate":
            require_fields(note, _GATE_FIELDS, {})
            self._buckets(note["heads"])
            names = note["names"]
        elif kind in _NOTE_TYPES:
            require_fields(note, {"ns": dict, "at": int}, {"uuid": bytes, "fields": dict})
            fields = note.get("fields", {})
            require_fields(fields, {}, _EVENT_FIELDS)
            names = [note["ns"], fields.get("source", note["ns"])]
        else:
            raise ValueError("its type is unknown")
        for name in names:
            self._writes_to(database_of(name))

    def _put_in_catalogue(self, key: bytes, value: bytes) -> None:
        rest = key.removeprefix(CATALOGUE)
        if key == _VIEW_NOTES:
            note = fields_in(value, {"type": str, "ns": dict, "at": int, "fields": dict}, {})
            if note["type"] != "drop":
                raise ValueError("it describes no drop of a view")
            self._note(note)
        elif rest.startswith(b"hs"):
            self._put_successor(key, value)
        else:
            self.key(Right.WRITE, key)
            size = 2 if rest.startswith(b"h") else 1
            self._catalogue_value(rest[:size], rest[size:], value)

    def _catalogue_value(self, kind: bytes, subject: bytes, value: bytes) -> None:
        if kind == b"n":
            self._put_name(subject, value)
        elif kind == b"p" and subject.count(b"\0") == 1:
            # The list keeps the collections that were renamed into other databases.
            added = set(value.split()) - set(self._stored(CATALOGUE + kind + subject).split())
            for former in added:
                self._collection(Right.WRITE, id_in(former) + b"/s")
        elif kind == b"hn":
            self._buckets(fields_in(value, _LOSS_FIELDS, {})["heads"])
        elif kind == b"d" and _IN_TENANT.match(subject):
            self._writes_to(database_in(value))
        elif kind == b"d" and len(subject) == ID_BYTES:
            self.listed.add(subject)
            self._writes_to(database_in(value))
        elif kind == b"g" and _IN_TENANT.match(subject):
            pass  # all rows with this prefix are the app's
        elif kind == b"g" and _GARBAGE.fullmatch(subject):
            self.listed.add(subject[:ID_BYTES])
        elif kind == b"l" and value:
            build = fields_in(value, _BUILD_FIELDS, {})
            self._writes_to(database_of([build["database"], build["collection"]]))
        elif kind not in (b"a", b"f", b"l", b"p", b"u", b"hw"):  # these values concern only their own database
            raise ValueError("its key is invalid")

    def _put_name(self, name: bytes, value: bytes) -> None:
        row = _name_row(value)
        collection = row["id"]
        if _IN_TENANT.match(collection):
            raise ValueError("it gives a shared name to the collection of a tenant")
        if collection == new_id(database_in(name), bytes(row["uuid"])):
            self.collections.add((Right.WRITE, collection))
        else:
            self.listed.add(collection)
        self._gained_names.append(name)

    def _put_successor(self, key: bytes, value: bytes) -> None:
        """The key has the id of the last collection with the gained name, which can be in another database by now."""
        self._buckets([fields_in(value, {"prefix": bytes, "cursor": str}, {})["prefix"]])
        for name in self._gained_names:
            for loss in documents_in(self._stored(CATALOGUE + b"hn" + name)):
                require_fields(loss, _LOSS_FIELDS, {})
                if key in [b"%bhs%b%d" % (CATALOGUE, id_in(head), loss["at"]) for head in loss["heads"]]:
                    return
        self.key(Right.WRITE, key)

    def _buckets(self, prefixes: list[Any]) -> None:
        if not prefixes:
            raise ValueError("it names no collection")
        for prefix in prefixes:
            self._collection(Right.WRITE, id_in(prefix))

    def _writes_to(self, database: str) -> None:
        self.databases.add((Right.WRITE, database))


def _is_of_app(prefix: bytes, app: str) -> bool:
    """Whether the digits before an app's name are its own, or those of one of its partitions."""
    return prefix == apps.app_prefix(app) or apps.partition_of(prefix + b"t.") != ""


def _is_of_tenants(key: bytes) -> bool:
    return bool(_IN_TENANT.match(key) or _IN_PARTITION_CATALOGUE.match(key))


def _name_row(value: bytes) -> dict[str, Any]:
    row = fields_in(value, _NAME_FIELDS, _SHARDING_FIELDS)
    has_versions = all(isinstance(version, int) for version in row["earlier"])
    is_named = id_in(row["id"]) == row["id"] and len(row["uuid"]) == _UUID_BYTES
    if not is_named or not has_versions or "viewOn" in row["options"]:
        raise ValueError("it defines no collection")
    return row


def _ids_in_row(kind: bytes, subject: bytes, value: bytes) -> list[Any]:
    """Return the collections or buckets in a row that a partition's catalogue has for a name."""
    if kind == b"p":  # the list of former collections, or a session
        return value.split() if subject.count(b"\0") == 1 else []
    database_in(subject)
    if kind == b"n":
        return [_name_row(value)["id"]]
    if kind == b"hn" and (heads := fields_in(value, _LOSS_FIELDS, {})["heads"]):
        return list(heads)
    raise ValueError("its key is invalid")


def _shown(value: bytes | None) -> bytes:
    if value is None:
        raise ValueError("it needs an ordinary put")
    return value
