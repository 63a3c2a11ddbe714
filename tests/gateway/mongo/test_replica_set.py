import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest

from tests.gateway.simulated import two_gateways
from zkv.core.client.request import WRITE, AdminRequest, AtomicRequest
from zkv.core.client.scan import VersionedRow
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.documents.store.layout import requests
from zkv.errors import NoSuchTable, Timeout
from zkv.gateway.mongo import replica_set
from zkv.gateway.mongo.replica_set import ReplicaSet, Topology, topology_of

LIST = b"gateways/listed/ours/"
NOTICED_S = 3  # of simulated time, within which a gateway reads the rows of the others


def test_the_view_has_the_addresses_of_all_gateways_in_one_order():
    rows = [
        VersionedRow(b"gateways/member/1", b"c:1 b:1", 7),
        VersionedRow(b"gateways/primary", b"c:1", 9),
    ]
    for own in (["a:1"], ["b:1", "a:1"]):
        assert topology_of(rows, own, LIST) == Topology(("a:1", "b:1", "c:1"), "c:1", 9)
    assert topology_of([], ["a:1"], LIST) == Topology(("a:1",))


def test_the_restored_list_of_another_cluster_is_ignored():
    rows = [VersionedRow(key, b"", 1) for key in (LIST + b"a:1", LIST + b"b:1", b"gateways/listed/theirs/c:1")]
    assert topology_of(rows, ["a:1"], LIST) == Topology(("a:1", "b:1"), down=("b:1",))


@pytest.mark.slow
def test_a_vanished_gateway_stays_listed_as_down_for_a_while_and_a_stopped_one_leaves():
    with two_gateways() as simulation:

        async def states_after(seconds: int) -> list[int]:
            await asyncio.sleep(seconds)
            session = await simulation.driver.mongo(1, is_hasty=False)
            members = (await session.command({"replSetGetStatus": 1, "$db": "admin"}))["members"]
            assert (await session.command({"hello": 1}))["hosts"] == [member["name"] for member in members]
            return [member["state"] for member in members]

        other = simulation.gateways[0]
        other.stop()
        assert simulation.run(states_after(2)) == [1]
        other.start()
        assert simulation.run(states_after(2)) == [2, 1]
        other.kill()
        assert simulation.run(states_after(100)) == [8, 1]
        assert simulation.run(states_after(100)) == [1]


@pytest.mark.slow
def test_outcomes_of_transactions_lie_beside_their_collections():
    async def nearby_rows(simulation: Any) -> int:
        await asyncio.sleep(NOTICED_S)
        session = await simulation.driver.mongo(1, is_hasty=False)
        await session.command({"insert": "orders", "documents": [{}]})
        await session.begin()
        await session.command({"insert": "orders", "documents": [{}]})
        await session.commit()
        return len([key async for key, _ in simulation.driver.client.scan(table="documents") if b"outcomes" in key])

    async def check(simulation: Any) -> None:
        assert await nearby_rows(simulation)

    with two_gateways() as simulation:
        simulation.run(check(simulation))


@pytest.mark.slow
def test_transactions_of_one_database_commit_in_one_shard(monkeypatch: pytest.MonkeyPatch):
    def commit(operations: Any, size: int, original: Any = requests.commit) -> Any:
        digits.append({operation.key[:4] for operation in operations})
        return original(operations, size)

    async def order(simulation: Any) -> None:
        await asyncio.sleep(NOTICED_S)
        session = await simulation.driver.mongo(1, is_hasty=False)
        for _ in range(3):  # the first one creates the collections, and the second one looks them up
            await session.begin()
            for name in ("orders", "payments"):
                await session.command({"insert": name, "documents": [{}]})
            await session.commit()

    digits: list[set[bytes]] = []
    monkeypatch.setattr(requests, "commit", commit)
    with two_gateways() as simulation:
        simulation.run(order(simulation))
    assert len(digits[-1]) == 1


def test_a_later_primary_has_a_greater_election_id():
    elections = [Topology((), "a:1", version).election_id for version in (1, 255, 256, 2**40)]
    assert elections == sorted(elections)


class LateCluster:
    """After `answered` requests, the next three time out."""

    def __init__(self, answered: int) -> None:
        self.rows: dict[bytes, VersionedRow] | None = None
        self._left = answered

    def _table(self) -> dict[bytes, VersionedRow]:
        self._count()
        if self.rows is None:
            raise NoSuchTable("there is no table")
        return self.rows

    def _count(self) -> None:
        self._left -= 1
        if -3 <= self._left < 0:
            raise Timeout("the shard has no leader")

    async def ask(self, request: object, **_: Any) -> None:
        if isinstance(request, AtomicRequest) and request.kind == WRITE:
            if isinstance(put := request.items[-1], PutWithTtl):
                await self.put(put.key, put.value.decode())
            return
        self._count()
        if not isinstance(request, AdminRequest):
            await asyncio.Event().wait()
        self.rows = self.rows or {}

    async def shard_map(self) -> Any:
        self._count()
        return SimpleNamespace(cluster="ours")

    async def put(self, key: bytes, value: str, **_: Any) -> int:
        self._table()[key] = VersionedRow(key, value.encode(), 1)
        return 1

    async def delete(self, key: bytes, **_: Any) -> None:
        self._table().pop(key)

    def scan(self, **_: Any) -> Any:
        async def rows() -> AsyncIterator[VersionedRow]:
            for row in list(self._table().values()):
                yield row

        return SimpleNamespace(with_versions=rows)


@pytest.mark.parametrize("answered", range(7))
def test_a_gateway_that_starts_without_a_leader_joins_later(answered: int, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(replica_set, "_RETRY_S", 0)

    async def join() -> Topology:
        member = ReplicaSet(LateCluster(answered), ["a:1"])
        await member.start()
        await member.wait_for_change(0, 10)
        await member.stop()
        return member.topology

    assert asyncio.run(join()) == Topology(("a:1",), "a:1", 1)
