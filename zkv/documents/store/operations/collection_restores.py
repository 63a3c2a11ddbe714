"""Restores one collection of a backup while the table `documents` goes on serving.

As with `$out`, the rows fill a temporary collection with a new id and a lease, and one commit then gives it its name.
It has no index definitions until all rows are there. So no client expires its documents or rebuilds an index before
that.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from zkv.core.apps.tasks.of_tenants.successors import SavedMoment
from zkv.core.formats import apps, collection_ids, tenants
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Put, PutIf
from zkv.core.shard.key_layout import ROW_HEADER_BYTES
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.catalogue import index_rows, random_bytes
from zkv.documents.store.catalogue.garbage import delete_some
from zkv.documents.store.catalogue.leases import Lease
from zkv.documents.store.catalogue.name_rules import TEMPORARY, is_temporary
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.unused_ids import unused_id_checks
from zkv.documents.store.catalogue.view import VIEW_ON, View
from zkv.documents.store.layout import keys as k
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import (
    Collection,
    Index,
    Namespace,
    decode_name_row,
    encode_name_row,
    with_indexes,
)
from zkv.documents.store.layout.large_values import is_of_session
from zkv.documents.store.layout.requests import Steps
from zkv.errors import InvalidRequest

# The new collection has its own index rows and marks, and no history. Only ready indexes keep their entries.
_HISTORY: Final = (k.DESCRIPTION, k.COPIES, k.NOTES, k.RENAMED, k.MOVES)
_LEFT_OUT: Final = (*_HISTORY, k.INDEXES, k.HAS_ROOT, k.BUILD, k.ENTRY, k.UNIQUE_ENTRY)
_NAMES_SHOWN: Final = 20


def is_history(key: bytes) -> bool:
    """Whether this row of a collection only records past writes, so that no restore of the collection needs it."""
    return k.kind_of(key) in _HISTORY or is_of_session(key)


class SavedCollection(NamedTuple):
    """A collection in a backup, with its indexes. `garbage` has the prefixes of its rows that are not restored.

    `size` is the bytes that its restored rows count for in a quota. It also includes pieces that are garbage. `entries`
    has the prefixes, within a bucket, of the locators and index entries that are restored.
    """

    collection: Collection
    garbage: tuple[bytes, ...]
    size: int
    entries: tuple[bytes, ...]

    @property
    def ready_indexes(self) -> tuple[Index, ...]:
        """The indexes that are restored."""
        return tuple([index for index in self.collection.indexes if index.is_ready])

    def moved_key(self, key: bytes, new_id: bytes) -> bytes | None:
        """The key of a row of the backup in a collection with this id, or None if the row is not to be restored."""
        old, rest = self.collection.id, key.partition(k.SLASH)[2]
        if not key.startswith(old) or is_of_session(key) or key.startswith(self.garbage):
            return None
        if rest.startswith(_LEFT_OUT) and not rest.startswith(self.entries):
            return None
        return new_id + key[len(old) :]


class SavedTenant(NamedTuple):
    """A tenant in a backup. `prefix` begins the keys of its collections and cached results."""

    app: str
    name: str
    record: tenants.Record
    prefix: bytes
    collections: list[SavedCollection]
    moment: SavedMoment


class SavedCatalogue:
    """The collections and tenants of a backup, from the rows of its table `documents` in any order.

    The backup is from the time of day `created_s`. Unless it `is_whole`, it can omit all rows of the last ticks.
    """

    def __init__(self, created_s: int = 0, *, is_whole: bool = True) -> None:
        self._created_s = created_s
        self._is_whole = is_whole
        self._ticks: dict[str, dict[bytes, bytes]] = {}  # the rows of the last ticks, by partition
        self._names: dict[bytes, dict[bytes, bytes]] = {}  # the name rows, by database and collection
        self._tenants: dict[tuple[str, str], bytes] = {}  # the tenant rows, by app and name
        self._indexes: dict[bytes, bytes] = {}
        self._garbage: list[bytes] = []
        self._sizes: Counter[bytes] = Counter()  # by the collection's id, followed for entries by their index's prefix

    def add(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Take rows of the backup as (key, value). Keep those of definitions and garbage, and measure the others."""
        for key, value in rows:
            if k.is_in_bucket(key):
                self._add_row_of_collection(key, value)
            elif name := k.name_in_key(key):
                database, _, collection = name.partition(b"\0")
                self._names.setdefault(database, {})[collection] = value
            elif key.startswith((k.CATALOGUE_GARBAGE, k.CATALOGUE_PIECES)):
                self._garbage.append(key[len(k.CATALOGUE_GARBAGE) :])
            elif tenants.is_row_key(key):
                self._tenants[tenants.named_by(key)] = value
            elif apps.kind_of(key) == apps.LAST_TICK:
                self._ticks.setdefault(apps.partition_of(key), {})[key] = value

    def _add_row_of_collection(self, key: bytes, value: bytes) -> None:
        collection_id, rest = k.collection_id_of(key), key.partition(k.SLASH)[2]
        size = len(key) + len(value) + ROW_HEADER_BYTES
        if rest == k.INDEXES:
            self._indexes[collection_id] = value
        elif rest.startswith((k.ENTRY, k.UNIQUE_ENTRY)):
            self._sizes[collection_id + rest[: 1 + k.INDEX_NUMBER_BYTES]] += size
        elif not rest.startswith(_LEFT_OUT) and not is_of_session(key):
            self._sizes[collection_id] += size

    def names_in(self, database: str) -> tuple[list[Namespace], list[View]]:
        """Return the names of the database's collections, without temporary ones, and its views."""
        rows = sorted(self._names.get(database.encode(), {}).items())
        found = [decode_name_row(Namespace(database, name.decode()), value, 0) for name, value in rows]
        names = [one.namespace for one in found if VIEW_ON not in one.options and not is_temporary(one.namespace)]
        return names, [View(one.namespace, one.options) for one in found if VIEW_ON in one.options]

    def find(self, namespace: Namespace) -> SavedCollection:
        """Return the collection with this name in the backup.

        Raises InvalidRequest if the backup lacks the name or its index row, or if the name is that of a view.
        """
        value = self._names.get(namespace.database.encode(), {}).get(namespace.collection.encode())
        if value is None:
            names = [b"%b.%b" % (database, name) for database, some in self._names.items() for name in some]
            raise _missing(f"collection {namespace}", sorted(map(bytes.decode, names)))
        found = decode_name_row(namespace, value, 0)
        if VIEW_ON in found.options:
            advice = f"restore {namespace.database}.{found.options[VIEW_ON]}, and create the view again"
            raise InvalidRequest(f"{namespace} is a view, which has no documents of its own", advice=advice)
        if found.id not in self._indexes:
            raise InvalidRequest(f"the backup lacks rows of the collection {namespace}", advice="use another backup")
        garbage = tuple([prefix for prefix in self._garbage if prefix.startswith(found.id)])
        collection = with_indexes(found, self._indexes[found.id], ())
        entries = (k.LOCATOR, *[index.prefix for index in collection.indexes if index.is_ready])
        size = sum([self._sizes[found.id + prefix] for prefix in (b"", *entries)])
        return SavedCollection(collection, garbage, size, entries)

    def tenants_of(self, app: str) -> list[str]:
        """Return the names of the app's tenants."""
        return sorted([name for owner, name in self._tenants if owner == app])

    def find_tenant(self, app: str, name: str) -> SavedTenant:
        """Return the tenant with this name in the backup. Raises InvalidRequest if the backup lacks it or a part."""
        if (app, name) not in self._tenants:
            raise _missing(f"tenant {name!r} of app {app}", [*map(repr, self.tenants_of(app))])
        record = tenants.decode_record(self._tenants[app, name])
        partition = tenants.partition_of(app, name)
        prefix = tenants.data_prefix(partition, record.id)
        moment = SavedMoment(self._created_s * 1_000, self._ticks.get(partition, {} if self._is_whole else None))
        names, _ = self.names_in(tenants.database_of(app, name))
        return SavedTenant(app, name, record, prefix, [*map(self.find, names)], moment)


def _missing(what: str, names: list[str]) -> InvalidRequest:
    shown = ", ".join(names[:_NAMES_SHOWN]) + (", ..." if len(names) > _NAMES_SHOWN else "")
    return InvalidRequest(f"the backup has no {what}", advice=f"it has {shown or 'none'}")


class CollectionRestore:
    """The steps that restore one saved collection under the name `target`.

    The caller runs `begin`, writes each row of the backup under its `new_key`, and renews `lease` meanwhile. It then
    runs `finish`, or `abandon` after an error.
    """

    def __init__(self, state: StoreState, saved: SavedCollection, target: Namespace) -> None:
        self._state = state
        self._saved = saved
        self._target = target
        name = Namespace(target.database, TEMPORARY + random_bytes(state.environment(), 12).hex())
        self._new = self._with_new_id(name)
        self.lease = Lease(state, name.collection.encode())

    def replaces_one(self) -> Steps[bool]:
        """Whether a collection already has the target name. Raises IsView if a view has it."""
        return (yield from self._state.catalogue.current(self._target)) is not None

    def begin(self) -> Steps[None]:
        """Create the empty temporary collection, without indexes, together with its lease."""
        while not (yield from self._create()):
            self._new = self._with_new_id(self._new.namespace)

    def _with_new_id(self, name: Namespace) -> Collection:
        uuid = random_bytes(self._state.environment(), 16)
        new = self._saved.collection._replace(
            id=collection_ids.new_id(name.database, uuid), uuid=uuid, name_versions=()
        )
        return decode_name_row(name, encode_name_row(new), 0)._replace(name_versions=())

    def _create(self) -> Steps[bool]:
        new = self._new._replace(versions=(0,) * len(self._new.roots))
        marks = [Put(key, b"") for key in new.root_marks if new.has_roots]
        name = PutIf(k.name_key(*new.namespace), encode_name_row(new), 0)
        lease = PutWithTtl(k.CATALOGUE_LEASES + new.namespace.collection.encode(), b"", limits.LEASE_MS)
        operations = [name, lease, *unused_id_checks(new.id), *marks, *index_rows(new)]
        return (yield from self._state.catalogue.write(operations))  # can create the table

    def new_key(self, key: bytes) -> bytes | None:
        """The key under which to write a row of the backup, or None if the row is not to be restored."""
        return self._saved.moved_key(key, self._new.id)

    def finish(self, *, replaces: bool) -> Steps[None]:
        """Give the temporary collection its indexes and validator, rename it to the target, and release the lease.

        With `replaces`, a collection that has the target name is dropped. Otherwise it causes a DocumentError, as does
        the loss of the temporary collection.
        """
        catalogue, saved = self._state.catalogue, self._saved.collection
        while (found := (yield from catalogue.current(self._new.namespace))) is not None:
            whole = found._replace(validation=saved.validation, records=saved.records, text_readers=saved.text_readers)
            if (yield from catalogue.change_indexes(whole, self._saved.ready_indexes, saved.next_index)):
                break
        if found is None:
            what = "the temporary collection was dropped, because this process was silent for too long or by a user"
            raise DocumentError(what, Code.CommandFailed)
        replaced = yield from catalogue.rename(self._new.namespace, self._target, replaces=replaces)
        yield from self.lease.release()
        yield from delete_some(self._state, [replaced.id] if replaced is not None else [])

    def abandon(self) -> Steps[None]:
        """Drop the temporary collection, unless it has already got its name.

        Its rows are marked as garbage again, because some can have been written after another client dropped it.
        """
        catalogue = self._state.catalogue
        yield from catalogue.drop(self._new.namespace)
        if (yield from catalogue.follow(self._new)) is None:
            yield from catalogue.write([Put(k.CATALOGUE_GARBAGE + self._new.id, b"")])
        yield from self.lease.release()
