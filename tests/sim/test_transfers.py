"""MongoDB transactions, which reserve read by read, make progress on three documents in three shards (rule 74)."""

import asyncio
import sys
from contextlib import closing, suppress

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from zkv.lab.loads.driver import Unanswered
from zkv.testing.links.host_links import HostLink

pytestmark = pytest.mark.slow
NAMES = ("ann", "bob", "cyd")


async def create_accounts(cluster: CountedCluster) -> None:
    session = await cluster.driver.mongo(0, is_hasty=False)
    for name in (*NAMES, "transfers"):
        await session.write({"insert": name, "documents": [{"_id": "the account", "money": 0}]})
    rows = cluster.client.scan(table="documents")
    for start in sorted({key.split(b"/")[0] + b"/" async for key, value in rows if b"the account" in value}):
        await cluster.client.split_table("documents", start)
    await pass_time(20)


async def transfer(session, names: list[str]) -> None:
    await session.begin()
    for name, amount in zip(names, (-1, 1), strict=True):
        found = await session.command({"find": name, "filter": {"_id": "the account"}})
        change = {"$set": {"money": found["cursor"]["firstBatch"][0]["money"] + amount}}
        await session.command({"update": name, "updates": [{"q": {"_id": "the account"}, "u": change}]})
    await session.command({"insert": "transfers", "documents": [{}]})
    await session.commit()


def commits_of(cluster: CountedCluster, clients: int, seconds: float) -> list[int]:
    """Return the client of each commit within this time, and print the counts."""
    commits, attempts, rng = [], [], cluster.world.rng("transfers")

    async def work(number: int) -> None:
        session, names = await cluster.driver.mongo(number % 2, is_hasty=False), rng.sample(NAMES, 2)
        while True:
            attempts.append(number)
            with suppress(Unanswered):
                await transfer(session, names)
                commits.append(number)
                names = rng.sample(NAMES, 2)

    async def run() -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*map(work, range(clients))), seconds)

    cluster.run(run())
    sys.stdout.write(f"\n{clients} clients: {len(commits)} commits of {len(set(commits))}, {len(attempts)} attempts")
    return commits


@pytest.mark.parametrize(("round_trip_ms", "clients", "seconds", "share"), [(2, 32, 5, 0.5), (150, 8, 100, 0.4)])
def test_many_clients_keep_a_share_of_the_rate_of_one(round_trip_ms, clients, seconds, share, monkeypatch) -> None:
    monkeypatch.setattr("zkv.lab.sim.processes.node._COLD_ROWS", 0)  # a cold read can stall for over a second
    with closing(CountedCluster(("mongo",), HostLink(round_trip_ms))) as cluster:
        cluster.run(create_accounts(cluster))
        alone, together = commits_of(cluster, 1, seconds / 4), commits_of(cluster, clients, seconds)
    assert len(together) >= share * 4 * len(alone)
    assert len(set(together)) == clients
