"""The operations of `DocumentStore` on databases, collections and indexes, and its work in the background."""

from collections.abc import Mapping, Sequence
from typing import Any

from zkv.core.access.rules import Right
from zkv.core.apps.queues.settings import Surroundings
from zkv.documents.store.catalogue.access_rights import ALL
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.rotation import Rotation
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds import builds, declarations, guard_builds, migration, validate_command
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations import (
    collection_commands,
    counts,
    database_drops,
    housekeeping,
)
from zkv.documents.store.operations.collection_restores import CollectionRestore, SavedCollection
from zkv.documents.store.operations.expiry_schedule import ExpirySchedule
from zkv.documents.store.operations.tenant_restores import Loading, new_loading
from zkv.documents.store.operations.upkeep_duties import Upkeep
from zkv.documents.store.spreading import cut_requests, shard_collection_command
from zkv.documents.store.spreading.distribution import ShardPart, distribution
from zkv.documents.store.writing.text_marks import renew_marks

_EMPTY: Mapping[str, Any] = {}


class Administration:
    """The base of `DocumentStore`, which adds the reads and writes of documents."""

    _state: StoreState

    def restore_of(self, saved: SavedCollection, target: Namespace) -> CollectionRestore:
        """Return the object whose steps restore a backup's collection as `target`. Nothing is written yet."""
        return CollectionRestore(self._state, saved, target)

    def loading(self, app: str, around: Surroundings) -> Loading:
        """Return what each TenantRestore into this app needs. Nothing is written yet."""
        return new_loading(self._state, around, app)

    def upkeep(self, app: str | None = None) -> Upkeep:
        """Return the background work of a worker for its app, or without one that of a gateway for all databases."""
        return Upkeep(self._state, app)

    def expire(self, schedule: ExpirySchedule | None = None) -> Steps[int]:
        """Run the next round of `schedule`, or the first of a new one. Returns the number of deleted documents."""
        return (yield from (schedule or ExpirySchedule()).run_round(self._state))

    def create_collection(
        self, namespace: Namespace, options: Mapping[str, Any] = _EMPTY, *, is_sharded: bool = False
    ) -> Steps[None]:
        """Create a collection, or a view if the options define one. Raises DocumentError if the name is taken.

        With `is_sharded`, the hash of `_id` spreads the collection's documents over 16 buckets, which are spread over
        the nodes as after `shardCollection`. A transaction splits no shard, because an abort would not undo that.
        """
        yield from collection_commands.create_collection(
            self._writing(namespace), namespace, options, is_sharded=is_sharded
        )
        if is_sharded and self._state.transaction is None:
            yield from cut_requests.spread_created(self._state.catalogue, namespace)

    def modify_collection(self, namespace: Namespace, command: Mapping[str, Any]) -> Steps[Document]:
        """Run `collMod`, which changes the options of a collection, an index or a view. Returns the reply's fields."""
        return (yield from collection_commands.modify_collection(self._writing(namespace), namespace, command))

    def shard_collection(
        self,
        namespace: Namespace,
        key: Mapping[str, Any],
        *,
        is_unique: bool = False,
        collation: Mapping[str, Any] | None = None,
    ) -> Steps[None]:
        """Give the collection a shard key, and spread it over the nodes at once."""
        self._state.catalogue.authority.require(Right.ADMIN, namespace)
        yield from shard_collection_command.shard_collection(
            self._state, namespace, shard_collection_command.ShardKey(key, is_unique, collation)
        )

    def distribution(self, namespace: Namespace) -> Steps[list[ShardPart]]:
        """List the shards of a collection, with the number and size of their documents. This reads all documents."""
        return (yield from distribution(self._state, namespace))

    def cut_oversized(self) -> Steps[None]:
        """Ask the coordinator for the first cut of each bucket that has outgrown its shard.

        Capped collections are skipped. A collection without bucket roots gets them first.
        If the coordinator allows no cuts, or that collection has lost its name, it is skipped too.
        """
        yield from cut_requests.cut_oversized(self._state)

    def drop_collection(self, namespace: Namespace) -> Steps[Document]:
        """Drop a collection or a view. Returns the fields of MongoDB's reply, which are empty if neither existed."""
        return (yield from collection_commands.drop_collection(self._writing(namespace), namespace))

    def rename_collection(
        self, source: Namespace, target: Namespace, *, drop_target: bool = False, has_users: bool = True
    ) -> Steps[None]:
        """Give a collection another name, also in another database.

        An existing target is dropped if `drop_target` is set, and is otherwise an error. Unless the cluster is known to
        have no users, a move to another database returns only after the rights of the old one have ended.
        """
        yield from collection_commands.rename_collection(
            self._state, source, target, replaces=drop_target, has_users=has_users
        )

    def list_collections(self, database: str, prefix: str = "") -> Steps[list[Document]]:
        """List a database's readable collections and views whose names begin with `prefix`, for `listCollections`."""
        return (yield from collection_commands.list_collections(self._state, database, prefix))

    def collections(self, database: str | None = None) -> Steps[list[Collection]]:
        """List the collections that the user may read, in `database` or in all, without reading their indexes."""
        return (yield from self._state.catalogue.all_names(database))

    def list_databases(self, *, with_tenants: bool = False) -> Steps[list[str]]:
        """Return the sorted names of the databases that have a collection or a view that the user may read."""
        return (yield from collection_commands.list_databases(self._state, with_tenants=with_tenants))

    def drop_database(self, database: str) -> Steps[Document]:
        """Drop all collections and views of a database. Returns `{"dropped": database}`, or {} if it had none."""
        self._state.catalogue.authority.require(Right.ADMIN, Namespace(database, ALL))
        return (yield from database_drops.drop_database(self._state, database))

    def collection_stats(self, namespace: Namespace) -> Steps[Document]:
        """Return the fields of `collStats`: the numbers of documents and indexes, and estimates of the sizes."""
        return (yield from counts.collection_stats(self._state, namespace))

    def validate(self, namespace: Namespace) -> Steps[Document]:
        """Check the documents, their number and the indexes on one snapshot. Returns the fields of MongoDB's reply."""
        return (yield from validate_command.validate(self._state, namespace))

    def create_indexes(self, namespace: Namespace, specs: Sequence[Mapping[str, Any]]) -> Steps[Document]:
        """Create the missing indexes, and wait until they are ready. Returns the fields of MongoDB's reply.

        Other clients can write meanwhile. A collection that does not exist is created.
        """
        return (yield from builds.create_indexes(self._writing(namespace), namespace, specs))

    def declared_indexes(
        self,
        namespace: Namespace,
        specs: Sequence[Mapping[str, Any]],
        form: Form | None = None,
        *,
        is_strict: bool = False,
    ) -> declarations.Declarations:
        """Return the object whose steps build the new ones among the indexes that a model with this form declares."""
        return declarations.Declarations(self._writing(namespace), namespace, specs, form, is_strict=is_strict)

    def take_postponed(self, namespace: Namespace, form: Form) -> None:
        """Give a new form the guard indexes that transactions have lacked, whose own forms can have ended with them."""
        if (known := self._state.client.declarations.get(namespace)) is not None:
            form.postponed, known.postponed = known.postponed, {}

    def build_postponed(self, namespace: Namespace, form: Form) -> Steps[None]:
        """Build the guard indexes that transactions in this form have lacked."""
        return guard_builds.build_postponed(self._state, namespace, form)

    def renew_guard_indexes(self, namespace: Namespace, forms: Sequence[Form], *, prune: bool) -> Steps[None]:
        """Build the guard indexes that usual queries in these forms need. With `prune`, drop the others."""
        return guard_builds.renew_guard_indexes(self._state, namespace, forms, prune=prune)

    def renew_text_marks(
        self, namespace: Namespace, forms: Sequence[Form], *, writes: bool, may_change: bool
    ) -> Steps[list[str]]:
        """Store how these forms read text in unique fields. Returns the paths whose type would have to change."""
        return renew_marks(self._state, namespace, forms, writes=writes, may_change=may_change)

    def index_migration(self, namespace: Namespace, specs: Sequence[Mapping[str, Any]]) -> migration.IndexMigration:
        """Return the object whose steps make the indexes match `specs`. Nothing is written yet."""
        return migration.IndexMigration(self._writing(namespace), namespace, specs)

    def drop_indexes(self, namespace: Namespace, wanted: object) -> Steps[int]:
        """Drop indexes by a name, a list of names, a key pattern, or `*`. Returns the number of indexes before."""
        return (yield from builds.drop_indexes(self._writing(namespace), namespace, wanted))

    def list_indexes(self, namespace: Namespace) -> Steps[list[Document]]:
        """The indexes of a collection, as `listIndexes` returns them."""
        return (yield from collection_commands.list_indexes(self._state, namespace))

    def finish_builds(self, namespace: Namespace | None = None, *, rotation: Rotation | None = None) -> Steps[None]:
        """Finish or roll back the index builds of a collection that no client works on.

        Without a `namespace`, this covers all collections or the next ones of `rotation`. It then also rebuilds their
        indexes that need a newer library.
        """
        if namespace is None:
            yield from housekeeping.finish_builds(self._state, rotation)
        elif self._state.transaction is None and (found := (yield from self._state.catalogue.current(namespace))):
            yield from builds.finish_builds(self._state, found)

    def collect_garbage(self, rotation: Rotation | None = None) -> Steps[None]:
        """Finish abandoned drops, roll back abandoned `$out` stages and writes, and delete all dropped rows.

        In a transaction, this does nothing.
        """
        if self._state.transaction is None:
            yield from housekeeping.collect_garbage(self._state, rotation)

    def collect_permitted_garbage(self, database: str) -> Steps[None]:
        """As `collect_garbage`, for a client that may have a right on only this database."""
        if self._state.transaction is None:
            yield from housekeeping.collect_permitted_garbage(self._state, database)

    def _writing(self, namespace: Namespace) -> StoreState:
        """Require the right to write, note the collection in a transaction's journal, and return the state.

        So even a write that would change nothing is refused without the right.
        """
        self._state.catalogue.authority.require(Right.WRITE, namespace)
        if self._state.transaction is not None:
            self._state.transaction.journal.written.add(namespace)
        return self._state
