"""A simulated cluster with the rows of tenants' collections in one shard, and feeds that follow some of them."""

import asyncio
from collections.abc import Iterable
from typing import Any, TypeVar

from tests.sim.calm_cluster import CalmCluster
from zkv.client.runners import run_async
from zkv.core.client import admin
from zkv.core.client.changefeeds.changefeed import ChangeBatch, Changefeed
from zkv.core.client.changefeeds.follower import Follower
from zkv.core.client.steps import Steps
from zkv.core.formats import apps, tenants
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.raft.replica import Role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.lab.sim.processes.node import SimNode

T = TypeVar("T")
PARTITION = apps.partition("shop", 0)


def collection(tenant: int, number: int = 0) -> bytes:
    """The id of a collection. The tenants lie in the order of their numbers."""
    return tenants.data_prefix(PARTITION, f"{tenant:016x}") + b"%016x" % number


def document(tenant: int, number: int = 0) -> bytes:
    return collection(tenant) + b"/d%d" % number


class FollowedTenants(CalmCluster):
    def __init__(self, seed: int = 1) -> None:
        super().__init__(seed, gateways=0)
        self.order(admin.create_table(DOCUMENTS, 1, partitioner="range", delimiter="/"))
        self.pass_s(1)

    def order(self, request: object) -> None:
        async def send() -> None:
            await self.client.ask(request, timeout_s=30)

        self.complete(send())

    async def steps(self, steps: Steps[T]) -> T:
        return await run_async(self.client.ask, steps, 10)

    def write(self, keys: Iterable[bytes], size: int = 1) -> None:
        """Write the rows at once, each in a commit of its own."""

        async def put_all() -> None:
            await asyncio.gather(*[self.client.put(key, bytes(size), table=DOCUMENTS, timeout_s=20) for key in keys])

        self.complete(put_all())

    async def next_batch(self, feed: Changefeed, timeout_s: float = 1) -> ChangeBatch:
        return await self.client.ask(feed.next_request(), timeout_s=timeout_s)

    def cursor_of(self, prefix: bytes, *, times: bool = True) -> str:
        async def start() -> ChangeBatch:
            return await self.client.ask(feed_of(prefix, None, times=times).start_request())

        return self.complete(start()).cursor

    def keys_after(self, prefix: bytes, cursor: str, *, times: bool = True) -> list[bytes]:
        feed, keys = feed_of(prefix, cursor, times=times), []
        while changes := self.complete(self.next_batch(feed)).changes:
            keys += [change.key for change in changes]
        return keys

    def follower(self, *prefixes: bytes, **options: Any) -> Follower:
        follower = Follower(keep_s=3_600, **options)
        self.complete(self.steps(follower.follow(prefixes)))
        return follower

    def refreshed(self, follower: Follower) -> list[bytes]:
        return [change.key for change in self.complete(self.steps(follower.refresh()))]

    def leader_of(self, key: bytes) -> tuple[SimNode, ShardStateMachine]:
        table = self.shards_of(DOCUMENTS)[0].table
        return next(
            (node, one.machine)
            for node in self.cluster.alive()
            for one in node.node.host.hosted.values()
            if one.machine and one.machine.descriptor.table == table and one.machine.descriptor.owns(key)
            if one.replica.role is Role.LEADER
        )


def feed_of(prefix: bytes, cursor: str | None, *, times: bool = True) -> Changefeed:
    return Changefeed(DOCUMENTS, prefix=prefix, keep_s=3_600, after=cursor, times=times)
