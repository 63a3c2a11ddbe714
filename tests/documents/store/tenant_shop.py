"""The tenants of the app `billing` on a store in memory."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import bson

from tests.documents.store.memory import MemoryStore
from tests.documents.store.shop import Shop
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import tenants, upkeep
from zkv.core.shard.commands import Put
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.operations import tenant_drops
from zkv.errors import TableExists

APP = "billing"


def invoices_of(name: str) -> Namespace:
    return Namespace(tenants.database_of(APP, name), "invoices")


INVOICES = invoices_of("acme")


class TenantShop(Shop):
    """It begins with the tenant `acme`, which has no collection."""

    def __init__(self, memory: MemoryStore | None = None) -> None:
        super().__init__()
        if memory is not None:
            self.memory = memory
        self.create("acme")

    def create(self, name: str, app: str = APP) -> str:
        """Create a tenant, and return its id."""
        with suppress(TableExists):
            self.memory.ask(requests.create_table(self.random.random))
        self.memory.ask(requests.write([Put(upkeep.app_key(app), b"")]))
        record = tenants.Record(self.random.randbytes(8).hex(), self.now_ms)
        self.memory.ask(requests.write([Put(tenants.row_key(app, name), tenants.encode_record(record))]))
        return record.id

    def drop(self, name: str) -> None:
        """Commit the drop. The documents stay as garbage."""
        assert self.run(tenant_drops.remove(Tenant(APP, name)))

    def block(self, name: str = "acme") -> tuple[Tenant, DocumentStore]:
        """A new use of a name, and the client's store for it."""
        tenant = Tenant(APP, name)
        return tenant, self.client.in_tenant(tenant)

    def all(self, store: DocumentStore, namespace: Namespace = INVOICES, **options: Any) -> list[Mapping[str, Any]]:
        """The documents that `find` returns."""
        cursor = self.run(store.find(namespace, **options))
        return [bson.decode(content) for content in self.run(cursor.next_batch(1_000))]
