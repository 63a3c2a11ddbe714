"""The leases on owners in a simulated cluster, while a collection moves between two databases (rule 79)."""

from typing import Any

import pytest
from bson import ObjectId

from tests.core.client.large_commits import Site
from zkv.core.access.rules import Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client import admin, operations
from zkv.core.client.steps import Pause, Steps
from zkv.core.client.users.requests import add_user, grant
from zkv.core.protocol.connection_string import Credentials
from zkv.core.raft.replica import Role
from zkv.documents.environment import Environment
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import CATALOGUE, TABLE
from zkv.errors import AccessDeniedError, ZkvError
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.processes.operation import SimOperation

pytestmark = pytest.mark.slow
SHOP, BANK = Namespace("shop", "c"), Namespace("bank", "c")


class TwoApps(Site):
    """`owner` is the database that has the collection, and "" during a rename. `checked` has the users seen since."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.rng, self.owner, self.checked = self.world.rng(f"apps {seed}"), SHOP.database, set[str]()
        self.users = {name.database: self._user(name.database) for name in (SHOP, BANK)}

    def _user(self, name: str) -> SimClient:
        self.ask(grant(name, Right.WRITE, f"documents.{name}.*"))
        self.ask(add_user(name, make_verifier("secret", bytes(16), ITERATIONS_MIN), [name]))
        addresses, user = tuple(self.cluster.coordinator_addresses()), Credentials(name, "secret")
        return self.testbed.new_client(name, addresses, direct=True, has_cache=False, user=user)

    def store(self) -> DocumentStore:
        return DocumentStore(lambda: Environment(int(self.world.wall_s() * 1_000), ObjectId, self.rng.random))

    def start(self, client: SimClient, steps: Steps[Any]) -> SimOperation:
        return SimOperation(self.world, client, steps, lambda: 15_000)

    def run(self, client: SimClient, steps: Steps[Any]) -> Any:
        operation = self.start(client, steps)
        self.until(lambda: not operation.is_running)
        return operation.result

    def use(self, user: str, key: bytes) -> Steps[None]:
        while True:
            owner, is_served = self.owner, True
            try:
                yield self.rng.choice([operations.get(key, table=TABLE), operations.put(key, b"", table=TABLE)])
            except AccessDeniedError:
                is_served = False
            if owner and owner == self.owner:
                assert is_served == (user == owner)
                self.checked.add(user)
            yield Pause(0.1)

    def leader_of(self, key: bytes) -> SimNode:
        shard_map = self.cluster.coordinator.core.state.map
        info = shard_map.locate(shard_map.tables_by_name[TABLE].table, key)
        assert info is not None
        replicas = [(node, node.node.host.hosted.get(info.shard)) for node in self.cluster.alive()]
        return next(node for node, one in replicas if one is not None and one.replica.role is Role.LEADER)


@pytest.mark.parametrize("seed", range(2))
def test_only_the_present_owner_is_served_through_splits_and_leader_changes(seed: int) -> None:
    site, source, target = TwoApps(seed), SHOP, BANK
    site.run(site.users["shop"], site.store().insert(SHOP, [{"_id": 1}]))
    collection = site.run(site.other, site.store().collections())[0].id
    for name, client in site.users.items():
        site.start(client, site.use(name, collection + b"/q"))
    for key, is_killed in [(CATALOGUE, True), (collection, False), (CATALOGUE, False), (collection, True)]:
        assert not isinstance(site.ask(admin.split_table(TABLE, key[: 8 + is_killed])), ZkvError)
        site.until(site.testbed.all_led)
        node, delay_us = site.leader_of(key), site.rng.randrange(30 * MS)
        site.world.after(delay_us, node.kill if is_killed else node.pause)
        site.world.after(delay_us + 2 * SECOND, node.start if is_killed else node.resume)
        site.owner, site.checked = "", set()
        site.run(site.other, site.store().rename_collection(source, target))
        site.owner, source, target = target.database, target, source
        site.until(lambda: len(site.checked) == 2)
    assert site.run(site.users["shop"], site.store().distinct(SHOP, "_id", {})) == [1]
