"""Ties the collections of the database APP:NAME to the tenant that has this name (rule 101).

A name row is read together with the tenant row, and a new one requires that row's version. A cached collection needs
no tenant row: its id shows the tenant's ID, and the drop of the tenant deletes its index row.

The second request reads the index row, and repeats the name row. If two shards answer it, a third request reads the
name row again.
"""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple
from weakref import ref

from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.transactions.reads import ReadValue
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import collection_ids, tenants
from zkv.core.formats.tenant_spellings import shown, stored_database
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.key_layout import Row
from zkv.documents.aggregation.stage import QualifiedName
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import TABLE


class Site(NamedTuple):
    """Where a database gets new collections: below the `prefix` of its tenant, if any, while the `checks` hold."""

    prefix: bytes = b""
    checks: tuple[CheckVersion, ...] = ()

    def new_id(self, database: str, uuid: bytes) -> bytes:
        """Return the id of a new collection."""
        return collection_ids.new_id_in(self.prefix, uuid) if self.prefix else collection_ids.new_id(database, uuid)


SHARED: Final = Site()


class Tenancy(NamedTuple):
    """What an operation knows of tenants beside the stored rows.

    It keeps to the id of `tenant`. `transaction` is a weak reference, because that buffer owns the operation's store.
    """

    tenant: Tenant | None = None
    transaction: "ref[TransactionBuffer] | None" = None

    @property
    def rows(self) -> TransactionBuffer | None:
        """The buffer of the operation's transaction, which can have created a tenant."""
        return None if self.transaction is None else self.transaction()

    def keys(self, database: str) -> list[bytes]:
        """The keys of the rows that `site` needs: that of the tenant row, or none."""
        named = tenants.tenant_of(database)
        if named is None:
            return []
        key = tenants.row_key(*named)
        return [] if self.rows is not None and self.rows.has_written(TABLE, key) else [key]

    def site(self, database: str, rows: Mapping[bytes, Row | None]) -> Site:
        """Decode the rows of `keys`, and bind the operation's tenant to them. Raises NoSuchTenant."""
        named = tenants.tenant_of(database)
        if named is None:
            return SHARED
        tenant = self._own(database) or Tenant(*named)
        if self.rows is not None and self.rows.has_written(TABLE, tenant.key):
            found = tenant.found_in(ReadValue(self.rows.value(TABLE, tenant.key), 0))
            site = Site(found.prefix)
        else:
            version, value = rows[tenant.key] or (0, None)
            found = tenant.found_in(ReadValue(value, version))
            site = Site(found.prefix, (found.check,))
        self._bind(tenant, found.record.id)
        return site

    def admits(self, collection: Collection) -> bool:
        """Whether the operation may try this cached collection."""
        tenant = self._own(collection.namespace.database)
        return tenant is None or tenant.admits(collection_ids.tenant_id_in(collection.id))

    def admitted(self, cached: Collection | None) -> Collection | None:
        """Return the cached collection if the operation may try it, and else None."""
        return cached if cached is not None and self.admits(cached) else None

    def confirm(self, collection: Collection) -> None:
        """Bind the operation's tenant to a collection whose index row a read or a write has found current."""
        tenant = self._own(collection.namespace.database)
        if tenant is not None:
            self._bind(tenant, collection_ids.tenant_id_in(collection.id))

    def _own(self, database: str) -> Tenant | None:
        return self.tenant if self.tenant is not None and self.tenant.database == database else None

    def _bind(self, tenant: Tenant, tenant_id: str) -> None:
        if self.transaction is None:
            tenant.bind(tenant_id)
        elif (rows := self.transaction()) is not None:
            tenant.bind_at_commit(rows, tenant_id)


NO_TENANCY: Final = Tenancy()


def refuse_in_tenant(database: str, what: str, advice: str) -> None:
    """Raise DocumentError if this is the database of a tenant, which cannot have `what`."""
    if tenants.tenant_of(database) is not None:
        refusal = f"the tenant database {shown(database)} cannot have {what}; {advice}"
        raise DocumentError(refusal, Code.CommandNotSupported)


def refuse_sharding(database: str) -> None:
    """Raise DocumentError if this is the database of a tenant. Buckets would separate the rows of its transactions."""
    refuse_in_tenant(database, "a sharded collection", "a collection that outgrows its shard is cut without that")


def joined_namespace(database: str, name: str, database_of: Callable[[str], str] | None = None) -> Namespace:
    """Return the collection that a stage names, in a pipeline on this database. Raises DocumentError.

    Only a pipeline in a tenant can give a database, and that must be its own or that of its app.
    """
    if not isinstance(name, QualifiedName):
        return Namespace(database if database_of is None else database_of(name), name)
    app, named = tenants.app_of_database(database), stored_database(name.database)
    if app == database or named not in (app, database):
        what = f"a join with {{db, coll}} is not supported from {shown(database)}"
        what += f" into the database {name.database[:100]!r}"
        raise DocumentError(f"{what}: only a tenant can join the collections of its app", Code.FailedToParse)
    return Namespace(named, name.collection)
