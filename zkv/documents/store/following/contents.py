"""Which tenants and stored collections a copy has, and what it must still read of them.

Rows of the catalogues arrive from reads and from changes, and both take the same way here. A change can be older than
what a read has shown. The later changes of that row then follow before the next moment.
"""

from collections import Counter
from collections.abc import Container
from dataclasses import dataclass, field
from itertools import count

from zkv.core.formats import apps, tenants
from zkv.core.shard.key_layout import Row
from zkv.documents.store.catalogue.due_records import is_ttl
from zkv.documents.store.catalogue.reads import name_in
from zkv.documents.store.catalogue.view import VIEW_ON, View
from zkv.documents.store.following.batches import Part, Scope
from zkv.documents.store.following.outbox import Outbox
from zkv.documents.store.layout.collection import Collection, decode_name_row, with_indexes
from zkv.documents.store.layout.keys import DOCUMENT, SLASH, name_in_key, name_key


@dataclass(slots=True, eq=False)
class Named:
    """A stored collection that has a needed name. It gets its `part` once its index row is known.

    `scans` has for each unfinished bucket the key from which its scan goes on. `unseen` estimates the documents there.
    """

    collection: Collection
    tenant: str | None
    part: Part | None = None
    scans: dict[bytes, bytes] = field(default_factory=dict)
    unseen: int = 0


class Contents:
    """The state of one copy. `names` says for each needed collection whether it is per tenant.

    The remaining work, in its order: `unlisted` has the position in the tenant rows of each partition, `unread` the
    keys of tenant rows and name rows, `unopened` the collections without a part, and `unscanned` those with scans.
    """

    def __init__(self, scope: Scope) -> None:
        self.scope = scope
        self.outbox = Outbox()
        self.names: dict[str, bool] = {}
        self.tenants: dict[str, tenants.Record] = {}
        self.views: dict[bytes, View] = {}
        self.counts = Counter[str]()  # of the stored collections with each name
        self.by_id: dict[bytes, list[Named]] = {}  # two names have the same id until the changes of a rename arrive
        self.unlisted: dict[bytes, bytes | None] = {}
        self.unread: dict[bytes, None] = {}
        self.unopened: dict[Named, None] = {}
        self.unscanned: dict[Named, None] = {}
        self.has_other_prefixes = True  # the result of `prefixes` has changed
        self._by_name: dict[bytes, Named] = {}
        self._left_out: set[str] = set()  # the restored copies, unless the scope has them
        self._numbers = count(1)
        self.restart()

    @property
    def is_loaded(self) -> bool:
        """Whether no work remains, apart from large documents."""
        return not (self.unlisted or self.unread or self.unopened or self.unscanned)

    @property
    def tenant_id(self) -> str:
        """The ID of the scope's tenant, or "" if there is none."""
        record = self.tenants.get(self.scope.tenant or "")
        return "" if record is None else record.id

    def has(self, named: Named) -> bool:
        """Whether this collection still has its name."""
        return named in self.by_id.get(named.collection.id, ())

    def restart(self) -> None:
        """Forget all, and load it again."""
        app, tenant, all_tenants, _ = self.scope
        for key in list(self._by_name):
            self._remove(key)
        for name in list(self.tenants):
            self._set_tenant(name, None)
        self.views, self._left_out, self.has_other_prefixes = {}, set(), True
        self.unlisted = dict.fromkeys(map(tenants.rows_prefix, apps.partitions(app)) if all_tenants else ())
        self.unread = {} if tenant is None else {tenants.row_key(app, tenant): None}
        self.unread |= {name_key(app, name): None for name, per_tenant in self.names.items() if not per_tenant}

    def need(self, name: str, *, per_tenant: bool) -> None:
        """Add a collection. The tenants that are not known yet get it when they are read."""
        app, tenant, all_tenants, _ = self.scope
        assert name not in self.names
        assert tenant is not None or all_tenants or not per_tenant, "the scope has no tenant"
        self.names[name], self.has_other_prefixes = per_tenant, True
        databases = [tenants.database_of(app, one) for one in self.tenants] if per_tenant else [app]
        self.unread |= {name_key(database, name): None for database in databases}

    def release(self, name: str) -> None:
        """Take a collection out."""
        self.names.pop(name, None)
        for key in [key for key, named in self._by_name.items() if named.collection.namespace.collection == name]:
            self._remove(key)
        self.views = {key: view for key, view in self.views.items() if view.namespace.collection != name}
        self.outbox.release(name)
        self.has_other_prefixes = True

    def prefixes(self) -> list[bytes]:
        """Return the prefixes of all rows that the copy rests on. Those of all tenants never change."""
        app, tenant, all_tenants, _ = self.scope
        found = [name_key(app, name) for name, per_tenant in self.names.items() if not per_tenant]
        own = [name for name, per_tenant in self.names.items() if per_tenant]
        if all_tenants:
            found += map(apps.app_prefix if own else tenants.rows_prefix, apps.partitions(app))
        elif tenant is not None:
            found += [tenants.row_key(app, tenant), *[name_key(tenants.database_of(app, tenant), one) for one in own]]
        return found + [key for key, named in self.by_id.items() if not all_tenants or named[0].tenant is None]

    def read_row(self, key: bytes, row: Row | None) -> None:
        """Take a row of a catalogue that was read. The name rows of a tenant are read after it."""
        self.set_row(key, row)
        if row is not None and tenants.is_row_key(key):
            self.unread |= dict.fromkeys(self._name_keys(tenants.named_by(key)[1]))

    def set_row(self, key: bytes, row: Row | None) -> None:
        """Take the state of any row of a catalogue. Those of other names and tenants are ignored."""
        if name := name_in_key(key):
            self._set_name(key, name, row)
        elif tenants.is_row_key(key) and self._has_tenant(named := tenants.named_by(key)):
            self._set_tenant(named[1], None if row is None else tenants.decode_record(row.value))

    def set_indexes(self, named: Named, value: bytes, *, followed: Container[bytes] = ()) -> None:
        """Take the value of an index row, and begin a new part if the receiver would see the documents differently.

        That part needs no scan if its id is among the `followed` ones, whose changes all come after this call.
        """
        collection = with_indexes(named.collection, value, ())
        if named.part is not None:
            if _rules_of(named.part.collection) == _rules_of(collection):
                return
            self.outbox.forget(named.part)
        named.part = Part(next(self._numbers), collection.namespace.collection, named.tenant, collection)
        named.scans = {} if collection.id in followed else {one: one + DOCUMENT for one in collection.prefixes}
        self.unopened.pop(named, None)
        self.unscanned.pop(named, None)
        if named.scans:
            self.unscanned[named] = None

    def set_document(self, named: Named, key: bytes, value: bytes | None) -> None:
        """Take a change of a document, unless a scan will find it. So the rows of a scan are always new."""
        position = named.scans.get(key[: key.index(SLASH) + 1])
        if named.part is not None and (position is None or key < position):
            self.outbox.change(named.part, key[len(named.collection.id) :], value)

    def _has_tenant(self, named: tuple[str, str] | None) -> bool:
        app, tenant, all_tenants, _ = self.scope
        return named is not None and named[0] == app and (all_tenants or named[1] == tenant)

    def _name_keys(self, tenant: str) -> list[bytes]:
        database = tenants.database_of(self.scope.app, tenant)
        return [name_key(database, name) for name, per_tenant in self.names.items() if per_tenant]

    def _set_tenant(self, name: str, record: tenants.Record | None) -> None:
        if record is not None and record.is_copy and self.scope.all_tenants and not self.scope.with_copies:
            self._left_out.add(name)
            record = None
            for key in self._name_keys(name):  # they can arrive before the tenant row
                self.views.pop(key, None)
                self._remove(key)
        elif name in self._left_out:
            self._left_out.remove(name)
            self.unread |= dict.fromkeys(self._name_keys(name))
        if record is None:
            self.tenants.pop(name, None)
        else:
            self.tenants[name] = record
        if self.scope.all_tenants:
            self.outbox.tenants[name] = None if record is None else record.holds_jobs

    def _set_name(self, key: bytes, name: bytes, row: Row | None) -> None:
        namespace = name_in(name)
        per_tenant = self.names.get(namespace.collection)
        tenant = tenants.tenant_of(namespace.database) if per_tenant else None
        if per_tenant is None or not (self._has_tenant(tenant) if per_tenant else namespace.database == self.scope.app):
            return
        if tenant is not None and tenant[1] in self._left_out:
            return
        self.views.pop(key, None)
        collection = None if row is None else decode_name_row(namespace, row.value, row.version)
        named = self._by_name.get(key)
        if named is not None and collection is not None and named.collection.id == collection.id:
            named.collection = collection  # its index rows can have moved into roots
            if named.part is None:
                self.unopened[named] = None
            return
        self._remove(key)
        if collection is not None and VIEW_ON in collection.options:
            self.views[key] = View(namespace, collection.options)
        elif collection is not None:
            named = self._by_name[key] = Named(collection, None if tenant is None else tenant[1])
            self.by_id.setdefault(collection.id, []).append(named)
            self.counts[namespace.collection] += 1
            self.unopened[named] = None
            self.has_other_prefixes |= tenant is None or not self.scope.all_tenants

    def _remove(self, key: bytes) -> None:
        named = self._by_name.pop(key, None)
        if named is None:
            return
        self.by_id[named.collection.id].remove(named)
        if not self.by_id[named.collection.id]:
            del self.by_id[named.collection.id]
        self.counts[named.collection.namespace.collection] -= 1
        self.unopened.pop(named, None)
        self.unscanned.pop(named, None)
        if named.part is not None:
            self.outbox.forget(named.part)


def _rules_of(collection: Collection) -> object:
    """What a receiver uses of the index row."""
    ttls = [(index.fields, index.options) for index in collection.ready_indexes if is_ttl(index)]
    return ttls, collection.records
