"""Splits, merges and moves of the shards in which the gateways store their rows."""

from collections.abc import Sequence
from random import Random
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.client.documents.blocking import environment
from zkv.client.runners import run_async
from zkv.core.client import admin
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.layout.keys import TABLE, is_in_root
from zkv.documents.store.spreading.cut_requests import cut_collection
from zkv.errors import ZkvError
from zkv.lab.loads.driver import Unanswered
from zkv.lab.loads.load import Load, Step

_CHANGE_S: Final = 1.0  # the mean time between two changes
_ROWS_MAX: Final = 500  # a cut is chosen among so many rows
_SHARDS_MAX: Final = 10  # a table with so many shards is not split


async def cut_at_rows(client: AsyncClient, table: str, rng: Random) -> None:
    """Cut a table of the gateways at up to two random rows, as if their key groups had outgrown a shard.

    It chooses among the first 500 rows. In the table of the documents, it skips a row of a bucket root.
    """
    catalogue = Catalogue(environment, ALL_RIGHTS)
    keys = [key async for key, _ in client.scan(table=table, limit=_ROWS_MAX) if not key.endswith(b"\0")]
    for key in rng.sample(keys, min(len(keys), 2)):
        if table != TABLE:
            await client.ask(admin.cut_group(table, key))
        elif not is_in_root(key):
            for listed in [
                named for named in await run_async(client.ask, catalogue.all_names()) if key.startswith(named.id)
            ]:
                await run_async(client.ask, cut_collection(catalogue, listed, [key]))


class Resharding(Load):
    """Splits, merges and moves the shards of the gateways. It checks nothing: the other loads show the effects."""

    name = "resharding"

    async def prepare(self) -> None:
        """Lower the split size if the scale has one, so that the gateways cut collections and Redis keys."""
        if self.scale.split_bytes:
            await self.driver.client.ask(admin.set_split_size(self.scale.split_bytes))

    def steps(self) -> Sequence[Step]:
        """Return the step of the only client, which makes one change."""
        return [self._step]

    def pause_s(self) -> float:
        """Return the time until the next change. Changes are rarer than the steps of other loads."""
        return self.rng.expovariate(1 / max(_CHANGE_S, 4 * self.scale.pause_s))

    async def _step(self) -> None:
        try:
            shard_map = await self.driver.client.shard_map()
            tables = [info for info in shard_map.tables if info.name == TABLE or info.name.startswith("redis-")]
            starts = [info.start for info in shard_map.shards]
            self.counts["most cuts"] = max(self.counts["most cuts"], sum(b"/" in start[:-1] for start in starts))
            if tables:
                [table] = self.rng.choices(tables, [4 if info.name in (TABLE, "redis-0") else 1 for info in tables])
                shards = [info for info in shard_map.shards if info.table == table.table]
                await self._change(table.name, shards, [node.node for node in shard_map.nodes])
        except ZkvError as error:
            raise Unanswered(str(error), error.effect) from error

    async def _change(self, table: str, shards: Sequence[ShardDescriptor], nodes: Sequence[str]) -> None:
        client, shard, choice = self.driver.client, self.rng.choice(shards), self.rng.random()
        voters = [voter.node for voter in shard.membership.voters]
        others = [node for node in nodes if node not in voters]
        if self.scale.split_bytes and self.rng.random() < 0.5 and len(shards) < 2 * _SHARDS_MAX:
            await cut_at_rows(client, table, self.rng)
        elif choice < 0.5 and len(shards) < _SHARDS_MAX:
            await client.split_table(table, b"%04x" % self.rng.randrange(0x10000 if table == TABLE else 0x4000))
            self.counts["splits"] += 1
        elif choice < 0.7 and shard.start:
            await client.merge_shards(table, shard.start)
            self.counts["merges"] += 1
        elif choice < 0.85 and others:
            await client.move_replica(shard.shard, self.rng.choice(voters), self.rng.choice(others))
            self.counts["moves"] += 1
        else:
            await client.transfer_leadership(shard.shard, self.rng.choice(voters))
