"""Tenants on a store in memory, with a feed of its changes for the copies of reports."""

from collections.abc import Iterable, Mapping
from types import SimpleNamespace
from typing import Any

import pytest

from tests.documents.store.stepping import all_of
from tests.documents.store.tenant_shop import APP, TenantShop
from zkv.backup.format import Content, Rows
from zkv.backup.tenant_saving import save_tenant
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import tenants
from zkv.core.shard.commands import Put
from zkv.documents.store.following import follower
from zkv.documents.store.following.batches import Scope
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.collection_restores import SavedCatalogue
from zkv.documents.store.operations.tenant_restores import TenantRestore
from zkv.errors import HistoryGone
from zkv.lab.loads.tenants.copy import Copy


class MemoryFeed:
    """Stands for the nodes' feed. Before a cut, it can return the changes of only some key groups."""

    def __init__(self, shop: "FollowedShop") -> None:
        self.is_current = False
        self._shop = shop
        self._prefixes: tuple[bytes, ...] = ()
        self._unread: list[tuple[bytes, int, Any]] = []
        self._position: int | None = None

    def follow(self, prefixes: Iterable[bytes]) -> Steps[None]:
        prefixes = tuple(prefixes)
        yield requests.read_rows([b"catalogue/"])
        self._prefixes = prefixes
        self._position = len(self._shop.memory.changes) if self._position is None else self._position

    def refresh(self) -> Steps[list[Any]]:
        shop = self._shop
        yield requests.read_rows([b"catalogue/"])
        assert self._position is not None
        if self._position < shop.dropped_changes:
            raise HistoryGone("the shard has dropped changes after the cursor")
        found = self._unread + [
            one for one in shop.memory.changes[self._position :] if one[0].startswith(self._prefixes)
        ]
        self._position, self.is_current = len(shop.memory.changes), shop.random.random() >= shop.backlog_share
        groups = sorted({key.partition(b"/")[0] for key, _, _ in found})
        late = tuple([group + b"/" for group in groups if not self.is_current and shop.random.random() < 0.5])
        self._unread = [one for one in found if one[0].startswith(late)]
        if self.is_current:
            shop.at_cut()
        return [SimpleNamespace(key=k, version=v, stored=value) for k, v, value in found if not k.startswith(late)]


class FollowedShop(TenantShop):
    """`backlog_share` of the refreshes end before a cut. The first `dropped_changes` cannot be read."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.backlog_share = 0.0
        self.dropped_changes = 0
        self.at_cut = lambda: None
        monkeypatch.setattr(follower, "Feed", lambda **_: MemoryFeed(self))

    def new_copy(self, scope: Scope, **names: bool) -> Copy:
        """Return a copy that needs these collections. Their values say whether they are per tenant."""
        copy = Copy(follower.Follower(self.new_client(), scope))
        for name, per_tenant in names.items():
            copy.source.need(name, per_tenant=per_tenant)
        return copy

    def tenants(self) -> dict[str, tenants.Record]:
        rows = [(key, value) for key, (_, value) in self.memory.rows.items() if tenants.is_row_key(key)]
        return {tenants.named_by(key)[1]: tenants.decode_record(value) for key, value in rows}

    def covered(self, scope: Scope) -> dict[str, tenants.Record]:
        """Return the tenants whose documents a copy of this scope has."""
        stored = self.tenants().items()
        if not scope.all_tenants:
            return {name: one for name, one in stored if name == scope.tenant}
        return {name: one for name, one in stored if scope.with_copies or not one.is_copy}

    def found(self, scope: Scope, names: Mapping[str, bool]) -> dict[str, dict[str | None, list[Any]]]:
        """Return what queries find, in the form of `Copy.documents`."""
        own = list(self.covered(scope))
        found: dict[str, dict[str | None, list[Any]]] = {name: {} for name in names}
        for name, per_tenant in names.items():
            for tenant in own if per_tenant else [None]:
                namespace = Namespace(APP if tenant is None else tenants.database_of(APP, tenant), name)
                if documents := self.run(all_of(self.client.find(namespace, sort={"_id": 1}))):
                    found[name][tenant] = documents
        return found

    def restore(self, source: str, target: str) -> None:
        """Save a tenant, and restore it under this name. A copy holds its jobs."""
        pieces: list[Content] = []
        self.run(save_tenant(Tenant(APP, source), pieces.append))
        rows = [(row.key, row.value) for piece in pieces if isinstance(piece, Rows) for row in piece.rows]
        catalogue = SavedCatalogue()
        catalogue.add(rows)
        around = Surroundings(lambda: self.now_ms, self.random.random, self.random.randbytes)
        restore = TenantRestore(self.new_client().loading(APP, around), catalogue.find_tenant(APP, source), target)
        self.run(restore.begin())
        for key, value in rows:
            if (new := restore.new_key(key)) is not None:
                self.memory.ask(requests.write([Put(new, value)]))
        self.run(restore.finish(replaces=True, holds_jobs=source != target))
