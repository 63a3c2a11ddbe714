"""Finds, creates, renames and drops collections, and caches what it has found.

The cache can be old: another client may have dropped the collection or changed its indexes. Each such change gives the
index rows new versions. So there are three ways to get a collection:

- `current` reads it. Commands about collections and indexes use it.
- `find` returns the cached one, for a write that requires these versions. If they differ, the writer calls `forget`.
- `dropped_collection_checks.read_checked` starts a read with the cached one, and checks it before any result or error.

Only the catalogue knows the keys of a collection. It gives them out, also from its cache, only if its authority has the
right. Each write needs `find_to_write`, or a method here that changes the collection.
"""

from collections.abc import Callable, Mapping, Sequence, Set
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Final, cast

from zkv.core.access.rules import Right
from zkv.core.client.computation import rely_on_row
from zkv.core.formats import apps, collection_ids, tenants
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion, PutWithTtl
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.core.shard.key_layout import Row
from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.caches.collection_cache import CollectionCache, InheritedCache
from zkv.documents.store.catalogue import due_records
from zkv.documents.store.catalogue.access_rights import ALL, Authority
from zkv.documents.store.catalogue.gates import Gate
from zkv.documents.store.catalogue.index_library_versions import for_new_collection, id_index
from zkv.documents.store.catalogue.name_rules import check_database, check_name, check_new_name, is_temporary
from zkv.documents.store.catalogue.placements import Placements, record_use
from zkv.documents.store.catalogue.reads import has_index_row, listed_names, read_collection, read_row
from zkv.documents.store.catalogue.reads import incomplete as incomplete
from zkv.documents.store.catalogue.reads import name_in as name_in
from zkv.documents.store.catalogue.reads import read_rows as read_rows
from zkv.documents.store.catalogue.reads import rows_with_prefix as rows_with_prefix
from zkv.documents.store.catalogue.retries_after_many_drops import outdate_forgotten
from zkv.documents.store.catalogue.templates import Template, read_template
from zkv.documents.store.catalogue.tenancy import NO_TENANCY, Site, Tenancy
from zkv.documents.store.catalogue.unused_ids import unused_id_checks
from zkv.documents.store.catalogue.validators import validation_of
from zkv.documents.store.catalogue.view import VIEW_ON, IsView, View
from zkv.documents.store.changes import collection_event_notes, reused_names
from zkv.documents.store.changes.cluster_time import Clock
from zkv.documents.store.changes.descriptions import describe_rename, describe_sharding
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.buckets import bucket_prefixes
from zkv.documents.store.layout.collection import (
    Collection,
    Index,
    Namespace,
    encode_former,
    encode_indexes,
    encode_name_row,
    index_row_keys,
)
from zkv.documents.store.layout.keys import (
    CATALOGUE_DROPPED,
    CATALOGUE_GARBAGE,
    CATALOGUE_NAMES,
    COUNT,
    DESCRIPTION,
    INDEXES,
    RENAMED,
    former_key,
    name_key,
)
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import SESSION_TTL_MS
from zkv.errors import AccessDeniedError, NoSuchTable, TableExists
from zkv.limits import KEEP_CHANGES_MS_MAX

EARLIER_NAME_TTL_MS: Final = KEEP_CHANGES_MS_MAX + 86_400_000  # longer than any change is kept
# It is called with each collection that the running operation opens, also through a view or a join.
ON_OPEN: Final[ContextVar[Callable[[Namespace], None] | None]] = ContextVar("zkv.on_open", default=None)


Requirement = Callable[[Collection | None], object]  # raises DocumentError if the collection does not suit a command
Adapt = Callable[[Template], Template]  # selects what a new collection takes from the template of its name


class Catalogue:
    """One client's access to the names of collections, with a cache of the collections that it has read.

    Invariants: the cache is a hint, and never holds the absence of a collection. Each change of a collection requires
    the versions of its index rows. A method raises AccessDeniedError if `authority` lacks the right. `clock` gives the
    stamps for change streams. Only the stores of Python clients have `placements`.
    """

    __slots__ = (
        *("_collections", "_environment", "_requirements"),
        *("authority", "clock", "gate", "last_read", "placements", "tenancy"),
    )

    def __init__(
        self,
        environment: Callable[[], Environment],
        authority: Authority,
        clock: Clock | None = None,
        tenancy: Tenancy = NO_TENANCY,
        placements: Placements | None = None,
    ) -> None:
        self.placements = placements
        self.authority = authority
        self.clock = clock or Clock()
        self.tenancy = tenancy
        self.gate: Gate | None = None
        self.last_read: list[Collection] = []  # the last collection that was missing or outdated in the cache
        self._environment = environment
        self._collections = CollectionCache()
        self._requirements: dict[Namespace, Requirement] = {}

    def acting_for(self, authority: Authority) -> "Catalogue":
        """Return a catalogue that shares this one's cache, but checks the rights of `authority`."""
        catalogue = Catalogue(self._environment, authority, self.clock, self.tenancy, self.placements)
        catalogue._collections, catalogue._requirements = self._collections, self._requirements
        catalogue.gate = self.gate
        return catalogue

    def behind(self, gate: Gate) -> "Catalogue":
        """Return a catalogue that differs from this one only in its `gate`."""
        catalogue = self.with_tenancy(self.tenancy)
        catalogue.gate = gate
        return catalogue

    def with_tenancy(self, tenancy: Tenancy) -> "Catalogue":
        """Return a catalogue that differs from this one only in its `tenancy`."""
        catalogue = self.acting_for(self.authority)
        catalogue.tenancy, catalogue.last_read = tenancy, self.last_read
        return catalogue

    def copy(self) -> "Catalogue":
        """Return a catalogue with its own cache, for a transaction or snapshot, which can see other collections."""
        copy = Catalogue(self._environment, self.authority, self.clock, self.tenancy, self.placements)
        copy._collections, copy.gate = InheritedCache(self._collections), self.gate
        return copy

    def requiring(self, namespace: Namespace, requirement: Requirement) -> "Catalogue":
        """Return a catalogue for one command, which calls `requirement` with each state of this collection.

        It starts with an empty cache. So no write of the command can use a state that `requirement` has not accepted.
        """
        catalogue = Catalogue(self._environment, self.authority, self.clock, self.tenancy, self.placements)
        catalogue._requirements = {**self._requirements, namespace: requirement}
        return catalogue

    def find(self, namespace: Namespace) -> Steps[Collection | None]:
        """Return the cached collection, whose versions the caller must check, or else the result of `current`."""
        known = self.known(namespace)
        is_usable = known is not None and (self.gate is None or self.gate.admits(known))
        return known if is_usable else (yield from self.current(namespace))

    def known(self, namespace: Namespace) -> Collection | None:
        """Return the cached collection without any request, or None if it is not cached."""
        self.authority.require(Right.READ, namespace)
        if (on_open := ON_OPEN.get()) is not None:
            on_open(namespace)
        if self.placements is not None and namespace in self.placements.distrusted:
            return None
        known = self._collections[namespace]
        if self.tenancy.tenant is not None:
            return self.tenancy.admitted(known)
        if tenants.SEPARATOR in namespace.database and known and (named := tenants.tenant_of(namespace.database)):
            # The caller has named a tenant's database. No `Tenant` is bound, which would tell a cached function.
            rely_on_row(apps.TABLE, tenants.row_key(*named), collection_ids.tenant_id_in(known.id))
        return known

    def name_of(self, key: bytes) -> Namespace | None:
        """Return the name of the cached collection to which the row with this key belongs, or else None."""
        return next((name for name, one in self._collections.items() if one and key.startswith(one.id)), None)

    def find_to_write(self, namespace: Namespace) -> Steps[Collection | None]:
        """Require the right to write, and return the cached or else the current collection, as `find` does."""
        self.authority.require(Right.WRITE, namespace)
        if self.placements is not None and namespace in self.placements.distrusted:
            return (yield from self.current(namespace))
        known = self._collections[namespace]
        if self.tenancy.tenant is not None:
            known = self.tenancy.admitted(known)
        is_usable = known is not None and (self.gate is None or self.gate.admits(known))
        return known if is_usable else (yield from self.current(namespace))

    def current(self, namespace: Namespace) -> Steps[Collection | None]:
        """Read and cache the collection as it is now, or return None if there is none. Raises IsView for a view."""
        while (found := (yield from self._read(namespace))) and self.gate and not self.gate.admits(found):
            yield from self.gate.settle(found)
        return found

    def _read(self, namespace: Namespace) -> Steps[Collection | None]:
        known = self.known(namespace)
        if known is not None:
            keys = index_row_keys(known.roots)
            rows = yield from read_rows(keys)
            if all(is_current(known, bucket, rows[key]) for bucket, key in enumerate(keys)):
                self.tenancy.confirm(known)
                return known
        check_name(namespace)
        self.forget(namespace)
        read = read_collection if self.placements is None else self.placements.read
        found = yield from read(namespace, self.tenancy)
        if namespace in self._requirements:
            self._requirements[namespace](found)
        if found is not None:
            self.remember(found)
            self.last_read[:] = [found]
        return found

    def site_of(self, database: str) -> Steps[Site]:
        """Read where the database gets new collections. Only that of a tenant needs a request. Raises NoSuchTenant."""
        keys = self.tenancy.keys(database)
        return self.tenancy.site(database, (yield from read_rows(keys)) if keys else {})

    def without_view(self, namespace: Namespace) -> Steps[Collection | None]:
        """Read the current collection, and return None if the name is free or belongs to a view."""
        with suppress(IsView):
            return (yield from self.current(namespace))
        return None

    def follow(self, collection: Collection) -> Steps[Collection | None]:
        """Read this collection anew, even after a rename. Returns None if it is dropped or its name unreadable."""
        namespace: Namespace | None = collection.namespace
        while namespace is not None:
            found = yield from self.without_view(namespace)
            if found is not None and found.id == collection.id:
                return found
            if not (yield from has_index_row(collection)):
                break
            try:
                names = yield from self.all_names(namespace.database if tenants.tenant_of(namespace.database) else None)
            except AccessDeniedError:  # the nodes confine this client to some databases
                names = yield from self.all_names(namespace.database)
            namespace = next((listed.namespace for listed in names if listed.id == collection.id), None)
        return None

    def find_or_create(self, namespace: Namespace, has_text: Mapping[str, bool] | None = None) -> Steps[Collection]:
        """Find the collection to write to, and create it if there is none, as MongoDB's first insert does."""
        while True:
            found = yield from self.find_to_write(namespace)
            if found is not None:
                return found
            yield from self.create(namespace, has_text=has_text)

    def stamp(self) -> int:
        """Take a new stamp from the clock, later than all its earlier ones, for a note that is written now."""
        return self.clock.stamp(self._environment().now_ms)

    def remember(self, collection: Collection) -> None:
        """Cache a collection that this client has just read or committed."""
        self._collections.remember(collection)

    def forget(self, namespace: Namespace) -> None:
        """Remove the collection from the cache, so that its next use reads it again."""
        self._collections.forget(namespace)

    def forget_all(self) -> None:
        """Empty the cache."""
        self._collections.forget_all()

    def create(
        self,
        namespace: Namespace,
        options: Mapping[str, Any] | None = None,
        *,
        is_sharded: bool = False,
        has_text: Mapping[str, bool] | None = None,
        adapt: Adapt = lambda template: template,
    ) -> Steps[bool]:
        """Create a collection, or return False if the name is taken. See `Collection` for `has_text`."""
        check_new_name(namespace)
        indexes = id_index(options or {}, 1)

        def define(site: Site) -> Collection:
            new = self._new(site, namespace, options or {}, indexes, is_sharded=is_sharded)
            return new._replace(has_text=has_text or {})

        return (yield from self._create(namespace, define, namespace, adapt))

    def create_temporary(self, namespace: Namespace, like: Collection | Namespace) -> Steps[None]:
        """Create an empty collection with the options, ready indexes and shard key of `like`, or as for that free name.

        Unlike `create`, this accepts the temporary names that are reserved for `$out`.
        """
        check_name(namespace)
        if isinstance(like, Namespace):
            yield from self._create(namespace, lambda site: self._new(site, namespace, {}, (), is_sharded=False), like)
        else:
            yield from self._create(namespace, lambda site: self._new_like(site, namespace, like))

    def empty_count(self, collection: Collection) -> Steps[CheckVersion | None]:
        """Return a condition that holds while an unsharded collection stays empty, or None if it has documents."""
        keys = [prefix + COUNT for prefix in collection.roots]
        rows = yield from read_rows(keys)
        if collection.earlier_count + sum(int(row.value) for row in rows.values() if row is not None):
            return None
        return CheckVersion(keys[0], (rows[keys[0]] or (0, b""))[0])

    def add_buckets(self, collection: Collection, empty: CheckVersion, rows: Mapping[bytes, bytes]) -> Steps[bool]:
        """Replace an empty collection by a sharded one, on the condition `empty` from `empty_count`.

        Its first bucket gets `rows`. Returns False if the collection has changed meanwhile.
        """
        site = Site(tenants.data_prefix_of(collection.id))
        sharded, stamp = self._new_like(site, collection.namespace, collection), self.stamp()
        gate = collection_event_notes.Gate(sharded.roots, collection.roots, [collection.namespace], stamp, 0)
        operations: list[AtomicOperation] = [
            PutIf(name_key(*collection.namespace), encode_name_row(sharded), collection.name_versions[-1]),
            empty,
            *unused_id_checks(sharded.id),
            Put(collection.roots[0] + DESCRIPTION, describe_sharding()),
            *_removal(collection, stamp),
            *_root_marks(sharded),
            *collection_event_notes.gated_notes(sharded, collection_event_notes.sharding_note(sharded), gate),
            *index_rows(sharded),
            *[Put(sharded.prefixes[0] + key, value) for key, value in rows.items()],
        ]
        return (yield from self._change(collection, operations, losers=[collection]))

    def add_roots(self, collection: Collection) -> Steps[bool]:
        """Give each bucket a root if it has none, and store the shard key. Returns False after a concurrent change.

        The index rows move into the roots, so a client that knows no roots can no longer write. Retryable writes find
        their old session rows as they would find those of a former collection.
        """
        new = collection.with_roots()
        put = PutIf(name_key(*collection.namespace), encode_name_row(new), collection.name_versions[-1])
        note = self._noted(
            new, [collection_event_notes.sharding_note(new)] if collection.declared_key is not None else []
        )
        if collection.has_roots:
            return (yield from self.change_indexes(collection, collection.indexes, also=[put, *note]))
        operations: list[AtomicOperation] = [
            put,
            *loss_of_name(collection),
            *_root_marks(new),  # before the other changes of the buckets, which change streams must leave out
            *note,
            *map(Delete, index_row_keys(collection.prefixes), collection.versions),
            *index_rows(new._replace(versions=(0,) * len(new.roots))),
            *[Put(prefix + COUNT, b"0") for prefix in new.roots],
        ]
        return (yield from self._change(collection, operations, renames=True, losers=[collection]))

    def drop(self, namespace: Namespace) -> Steps[Collection | None]:
        """Drop the collection, and return it, or None if there was none. Its rows become garbage."""
        while (collection := (yield from self.current(namespace))) is not None:
            if (yield from self.remove(collection)):
                break
        return collection

    def remove(self, collection: Collection, *, also: Sequence[AtomicOperation] = ()) -> Steps[bool]:
        """Drop the collection in this state, and commit `also` with that. Returns False if it changed meanwhile."""
        name = Delete(name_key(*collection.namespace), collection.name_versions[-1])
        operations = [name, *_removal(collection, self.stamp()), *also]
        return (yield from self._change(collection, operations, losers=[collection]))

    def rename(self, source: Namespace, target: Namespace, *, replaces: bool) -> Steps[Collection | None]:
        """Rename a collection, and return the collection that it has replaced, or None if `target` was free.

        A collection named `target` is dropped if `replaces` is set. Otherwise it causes a DocumentError, as a missing
        source does.
        """
        for namespace in (source, target):
            self.authority.require(Right.WRITE, namespace)
        check_new_name(target)
        if source == target:
            raise DocumentError("Can't rename a collection to itself", Code.IllegalOperation)
        if source.database != target.database and any(tenants.tenant_of(one.database) for one in (source, target)):
            what = "a rename cannot move a collection into or out of a tenant; copy its documents instead"
            raise DocumentError(what, Code.IllegalOperation)
        while True:
            collection = yield from self.current(source)
            if collection is None:
                raise DocumentError(f"Source collection {source} does not exist", Code.NamespaceNotFound)
            try:
                other = yield from self.current(target)
            except IsView:
                raise DocumentError(f"a view already exists with that name: {target}", Code.NamespaceExists) from None
            if other is not None and not replaces:
                raise DocumentError("target namespace exists", Code.NamespaceExists)
            value = encode_name_row(collection._replace(name_versions=()))
            stamp = self.stamp()
            gain = yield from reused_names.gain_rows(collection, target, other, stamp)
            operations: list[AtomicOperation] = [
                Delete(name_key(*source), collection.name_versions[-1]),
                PutIf(name_key(*target), value, other.name_versions[-1] if other is not None else 0),
                *loss_of_name(collection),
                reused_names.loss_row(collection, stamp, is_rename=True),
                *gain,
                # The new versions show other clients that the collection has another name.
                *index_rows(collection),
                Put(collection.roots[0] + DESCRIPTION, describe_rename(source._asdict(), target._asdict())),
                *(_removal(other, stamp, collection) if other is not None else ()),
            ]
            if source.database != target.database:
                operations += reused_names.departure_rows(collection, stamp, EARLIER_NAME_TTL_MS)
            losers = [collection] if other is None else [collection, other]
            yield from record_use(target, self.placements)
            if (yield from self._change(collection, operations, renames=True, losers=losers)):
                self.forget(target)
                return other

    def change_indexes(
        self,
        collection: Collection,
        indexes: Sequence[Index],
        next_index: int = 0,
        *,
        also: Sequence[AtomicOperation] = (),
    ) -> Steps[bool]:
        """Replace the indexes of the collection, and commit `also` with that. Returns False if it changed meanwhile.

        `next_index` becomes the number of the collection's next new index, unless it is 0.
        """
        changed = collection._replace(indexes=tuple(indexes), next_index=next_index or collection.next_index)
        note = self._noted(collection, collection_event_notes.index_notes(collection, indexes))
        records = due_records.of_indexes(collection, indexes)
        return (yield from self._change(collection, [*note, *index_rows(changed), *also, *records]))

    def change_options(
        self,
        collection: Collection,
        changes: Mapping[str, Any],
        indexes: Sequence[Index],
        note: collection_event_notes.Note,
    ) -> Steps[bool]:
        """Apply `changes` to the options, replace the indexes, and write `note` for change streams, in one commit.

        An option with the value None is removed. Returns False if the collection has changed meanwhile.
        """
        options = {name: value for name, value in {**collection.options, **changes}.items() if value is not None}
        changed = collection._replace(options=options, validation=validation_of(options))
        put = PutIf(name_key(*collection.namespace), encode_name_row(changed), collection.name_versions[-1])
        return (yield from self.change_indexes(changed, indexes, also=[put, *self._noted(changed, [note])]))

    def all_names(self, database: str | None = None, prefix: str = "") -> Steps[list[Collection]]:
        """List the readable collections, optionally by database and name `prefix`. Their indexes are not read."""
        return [listed for listed in (yield from self._readable(database, prefix)) if VIEW_ON not in listed.options]

    def all_views(self, database: str | None = None, prefix: str = "") -> Steps[list[View]]:
        """List the views that the user may read, optionally by database and name `prefix`."""
        found = yield from self._readable(database, prefix)
        return [
            View(listed.namespace, listed.options, listed.name_versions[-1])
            for listed in found
            if VIEW_ON in listed.options
        ]

    def _readable(self, database: str | None, prefix: str) -> Steps[list[Collection]]:
        if database is not None:
            check_database(database)
        if not self.authority.may_some(Right.READ, database or ALL):
            return []
        found = yield from (listed_names(CATALOGUE_NAMES) if database is None else self._listed_in(database, prefix))
        return [listed for listed in found if self.authority.may(Right.READ, listed.namespace)]

    def _listed_in(self, database: str, prefix: str) -> Steps[list[Collection]]:
        """List the names of a database. Those of a tenant lie between two reads that find the same tenant."""
        site = yield from self.site_of(database)
        while True:
            found = yield from listed_names(name_key(database, prefix))
            before, site = site, (yield from self.site_of(database))
            if site == before:
                return found

    def with_ids(self, ids: Set[bytes]) -> Steps[list[Collection]]:
        """List the collections that have these ids, also in tenants. Their indexes are not read."""
        partitions = {apps.partition_of(one) for one in ids}
        prefixes = {tenants.catalogue_prefix(one) + b"n" if one else CATALOGUE_NAMES for one in partitions}
        found: list[Collection] = []
        for prefix in sorted(prefixes):
            found += [one for one in (yield from listed_names(prefix)) if one.id in ids]
        return [one for one in found if self.authority.may(Right.READ, one.namespace)]

    def all_ids(self) -> Steps[dict[bytes, Namespace]]:
        """Map the ids of all collections to their names, including recently dropped ones. No right is checked."""
        # In this order, a collection that is dropped in between is in both lists.
        found = {listed.id: listed.namespace for listed in (yield from listed_names(CATALOGUE_NAMES))}
        for key, _, value in (yield from rows_with_prefix(CATALOGUE_DROPPED)):
            found[key.removeprefix(CATALOGUE_DROPPED)] = name_in(value)
        return found

    def write(self, operations: Sequence[AtomicOperation]) -> Steps[bool]:
        """Write rows of the catalogue atomically, and return whether the conditions held.

        The table is created if it is missing. If a transaction has locked a row, the write waits and is repeated.
        """
        while (outcome := (yield from self._write_catalogue(operations))).failed == requests.LOCKED:
            yield from read_row(cast(PutIf, operations[0]).key)  # waits for the other transaction
        return outcome.failed is None

    def _create(
        self,
        namespace: Namespace,
        define: Callable[[Site], Collection],
        named: Namespace | None = None,
        adapt: Adapt = lambda template: template,
    ) -> Steps[bool]:
        """Create the collection from `define`, which is called again if its id is in use. False: its name is taken.

        In a tenant, it also gets the template of `named`.
        """
        self.authority.require(Right.WRITE, namespace)
        while True:
            site = yield from self.site_of(namespace.database)
            new, declared = define(site), list[AtomicOperation]()
            if site.prefix and named is not None:
                new, declared = yield from self._with_template(new, named, adapt)
            new = new if self.gate is None else self.gate.with_records(new)
            self.forget(new.namespace)
            put = PutIf(name_key(*new.namespace), encode_name_row(new), 0)
            gain = yield from reused_names.gain_rows(new, new.namespace, None, self.stamp())
            checks = [*site.checks, *unused_id_checks(new.id)]
            if self.placements is not None:
                checks += yield from self.placements.before_creation(namespace)
            yield from record_use(namespace, self.placements)
            work = due_records.of_work(new) if is_temporary(namespace) else []
            if (yield from self.write([put, *checks, *_root_marks(new), *gain, *index_rows(new), *work, *declared])):
                return True
            if (yield from read_row(put.key)) is not None:
                return False
            if self.placements is not None:  # it raises if the tenants have got the name
                yield from self.without_view(namespace)

    def _with_template(
        self, new: Collection, named: Namespace, adapt: Adapt
    ) -> Steps[tuple[Collection, list[AtomicOperation]]]:
        """Apply the template of the name to a new collection. Returns the result, and the operations for its commit.

        The commit requires that the template is unchanged, except for an app. That has its own declarations, so a
        recently read template suffices, and the commit stays in the tenant's shard.
        """
        if self.placements is not None and self.placements.refuses:
            new, rows = adapt((yield from self.placements.recent_template(named)).template).applied_to(new)
            return new, [*rows]
        template = yield from read_template(named)
        new, rows = adapt(template).applied_to(new)
        return new, [*rows, template.unchanged(named)]

    def _noted(self, collection: Collection, some: Sequence[collection_event_notes.Note]) -> list[AtomicOperation]:
        return [collection_event_notes.collection_notes(collection, some, self.stamp())] if some else []

    def _change(
        self,
        collection: Collection,
        operations: Sequence[AtomicOperation],
        *,
        renames: bool = False,
        losers: Sequence[Collection] = (),
    ) -> Steps[bool]:
        """Commit a change of the collection and of all its index rows, and return whether its conditions held.

        `losers` are the collections that lose their names by it: `operations` has a `loss_of_name` for each.
        """
        namespace = collection.namespace
        self.authority.require(Right.WRITE, namespace)
        try:
            for loser in losers:
                yield from outdate_forgotten(loser)
            outcome = yield from requests.written([*operations, *name_rows(collection, renames=renames)])
        except NoSuchTable:
            return False
        finally:
            self.forget(namespace)
        return outcome.failed is None

    def _write_catalogue(self, operations: Sequence[AtomicOperation]) -> Steps[requests.Outcome]:
        """Write, and create the table first if this is the first collection."""
        try:
            outcome: requests.Outcome = yield requests.write(operations)
        except NoSuchTable:
            with suppress(TableExists):  # another client was first
                yield requests.create_table(self._environment().random)
            outcome = yield requests.write(operations)
        return outcome

    def _new_like(self, site: Site, namespace: Namespace, like: Collection) -> Collection:
        """Define a new collection with the options and ready indexes of `like`, sharded if that has a shard key."""
        number = max((index.number for index in like.usable_indexes), default=0) + 1
        indexes = [*map(for_new_collection, like.usable_indexes), *id_index(like.options, number)]
        new = self._new(
            site, namespace, like.options, indexes, is_sharded=like.shard_key is not None, placement=like.placement
        )
        return new._replace(
            declared_key=like.declared_key, is_shard_key_unique=like.is_shard_key_unique, records=like.records
        )

    def _new(
        self,
        site: Site,
        namespace: Namespace,
        options: Mapping[str, Any],
        indexes: Sequence[Index],
        *,
        is_sharded: bool,
        placement: tuple[str, ...] = (),
    ) -> Collection:
        """Define a new collection with a random id. A sharded one with a global index gets bucket roots at once."""
        uuid = random_bytes(self._environment(), 16)
        if is_sharded:
            uuid = collection_ids.with_high_id(namespace.database, uuid)
        collection_id = site.new_id(namespace.database, uuid)
        prefixes = bucket_prefixes(collection_id, is_sharded=is_sharded)
        new = Collection(
            namespace,
            collection_id,
            uuid,
            options,
            prefixes,
            indexes=tuple(
                index._replace(is_multikey=False, array_places=index.array_places and ()) for index in indexes
            ),
            next_index=max((index.number for index in indexes), default=0) + 1,
            versions=(0,) * len(prefixes),
            validation=validation_of(options),
            placement=placement,
        )
        return new.with_roots() if is_sharded and any(map(new.is_global, indexes)) else new


def random_bytes(environment: Environment, count: int) -> bytes:
    """Return random bytes, for an id or a name that no other client will choose."""
    return bytes(int(environment.random() * 256) for _ in range(count))


def index_rows(collection: Collection) -> list[AtomicOperation]:
    """Build the operations that write each bucket's index row if it still has the version in `collection`."""
    value = encode_indexes(collection)
    keys = index_row_keys(collection.roots)
    return [PutIf(key, value, version) for key, version in zip(keys, collection.versions, strict=True)]


def _root_marks(collection: Collection) -> list[AtomicOperation]:
    return [Put(key, b"") for key in collection.root_marks if collection.has_roots]


def _removal(collection: Collection, stamp: int, successor: Collection | None = None) -> list[AtomicOperation]:
    """Build the operations that drop a collection. They delete its index rows, so writes from old caches fail."""
    keys = index_row_keys(collection.roots)
    removed = [Delete(key, version) for key, version in zip(keys, collection.versions, strict=True)]
    name = "\0".join(collection.namespace).encode()
    marks = [Put(CATALOGUE_GARBAGE + collection.id, b""), Put(CATALOGUE_DROPPED + collection.id, name)]
    marks += due_records.of_work(collection)
    return [*reused_names.drop_rows(collection, stamp, successor), *removed, *marks, *loss_of_name(collection)]


def loss_of_name(collection: Collection) -> list[AtomicOperation]:
    """Build the operation that adds the collection to the former collections of its name.

    Repeated writes look for their outcomes there. A temporary collection needs no such operation.
    """
    if is_temporary(collection.namespace):
        return []
    return [PutWithTtl(former_key(*collection.namespace), encode_former(collection), SESSION_TTL_MS)]


def name_rows(collection: Collection, *, renames: bool = False) -> list[AtomicOperation]:
    """Build the rows that record the name since the last version of each index row: see `rights_after_rename`.

    Unless `renames` is set, the list is empty for a temporary or an unsharded collection.
    """
    if not renames and (is_temporary(collection.namespace) or not collection.is_sharded):
        return []
    name = "\0".join(collection.namespace).encode()
    return [
        PutWithTtl(prefix + RENAMED + version.to_bytes(8, "big"), name, EARLIER_NAME_TTL_MS)
        for prefix, version in zip(collection.roots, collection.versions, strict=True)
    ]


def is_current(collection: Collection, bucket: int, row: Row | None) -> bool:
    """Whether this index row of a bucket is the one that the collection was read with."""
    return row is not None and row.version == collection.versions[bucket]


def check(collection: Collection, bucket: int) -> CheckVersion:
    """Build the condition that each write has: the bucket's index row still has the version in `collection`."""
    return CheckVersion(collection.roots[bucket] + INDEXES, collection.versions[bucket])
