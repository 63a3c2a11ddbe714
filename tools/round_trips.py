"""`python -m tools.round_trips` prints the table of round trips in docs/operate/networks.md.

It times each operation in a simulated cluster whose hosts are all equally far apart. The gateway is beside its client.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable

from tools.harness.results import quantile
from zkv import AsyncTransaction
from zkv.client.aio import AsyncClient
from zkv.lab.loads.driver import Driver, ErrorReply
from zkv.lab.sim.environment.world import SECOND, World
from zkv.lab.sim.faults.swarm import FAULT_KINDS, draw
from zkv.lab.sim.gateways.processes import GatewayProcesses
from zkv.lab.sim.report import Report
from zkv.lab.sim.testbed import Testbed
from zkv.testing.links.host_links import HostLink

_ROUND_TRIP_MS = 150
_CALLS = 7
_TABLE = "halves"
Operations = dict[str, Callable[[], Awaitable[object]]]


async def _native(client: AsyncClient) -> Operations:
    await client.create_table(_TABLE, "range", splits=[b"m"])
    queue = client.queue("jobs")

    async def transact(*keys: str) -> None:
        async def change(txn: AsyncTransaction) -> None:
            for key in keys:
                await txn.get(key, table=_TABLE)
                txn.put(key, "1", table=_TABLE)

        await client.transact(change)

    async def lock() -> None:
        async with client.lock("lock"):
            pass

    async def work() -> None:
        job = await queue.claim()
        assert job is not None
        await job.ack()

    async def snapshot() -> None:
        async with client.snapshot(_TABLE):
            pass

    return {
        "`put`": lambda: client.put("key", "value"),
        "`get`": lambda: client.get("key"),
        "`increment`": lambda: client.increment("count"),
        "transaction that reads and writes two rows of one shard": lambda: transact("a", "b"),
        "the same in two shards": lambda: transact("a", "z"),
        "acquire and release a lock": lock,
        "put a job into a queue": lambda: queue.put("job"),
        "claim and acknowledge a job": work,
        "open a snapshot": snapshot,
    }


async def _redis(driver: Driver) -> Operations:
    connection = await driver.redis(0)

    async def send(*words: str) -> None:
        (reply,) = await connection.send([words], 30)
        assert not isinstance(reply, ErrorReply), reply

    return {
        "Redis `SET`": lambda: send("SET", "key", "value"),
        "Redis `GET`": lambda: send("GET", "key"),
        "Redis `INCR`": lambda: send("INCR", "count"),
        "Redis `LPUSH`": lambda: send("LPUSH", "list", "element"),
    }


async def _mongo(driver: Driver) -> Operations:
    session = await driver.mongo(0, is_hasty=False)
    ids, change = iter(range(_CALLS)), {"$inc": {"count": 1}}

    async def transact() -> None:
        await session.begin()
        for number in (0, 1):
            await session.command({"update": "orders", "updates": [{"q": {"_id": number}, "u": change}]})
        await session.commit()

    return {
        "MongoDB `insert`": lambda: session.write({"insert": "orders", "documents": [{"_id": next(ids)}]}),
        "MongoDB `find` by `_id`": lambda: session.command({"find": "orders", "filter": {"_id": 0}}),
        "MongoDB `findAndModify` by `_id`": lambda: session.write(
            {"findAndModify": "orders", "query": {"_id": 0}, "update": change}
        ),
        "MongoDB transaction with two updates": transact,
    }


async def _measure(driver: Driver) -> dict[str, int]:
    now_s = asyncio.get_running_loop().time
    counts = {}
    for name, operation in (await _native(driver.client) | await _redis(driver) | await _mongo(driver)).items():
        times_s = []
        for _ in range(_CALLS):
            began_s = now_s()
            await operation()
            times_s.append(now_s() - began_s)
        counts[name] = round(quantile(times_s, 0.5) * 1_000 / _ROUND_TRIP_MS)
    return counts


def table() -> str:
    """Return the median round trips of each operation as a Markdown table."""
    world = World(1)
    testbed = Testbed(world, draw(world.rng, FAULT_KINDS), nodes=3, coordinators=1)
    testbed.cluster.start()
    processes = GatewayProcesses(world, Report(1), testbed.new_program, 1, ("redis", "mongo"))
    try:
        processes.wait_until_serving()
        world.run(world.now_us + 30 * SECOND)  # all shards get their three replicas
        testbed.cluster.network.shape(HostLink(_ROUND_TRIP_MS))
        counts = processes.complete(_measure(processes.driver))
    finally:
        processes.end(())
    return "| operation | round trips |\n|---|---|\n" + "".join(
        f"| {name} | {count} |\n" for name, count in counts.items()
    )


if __name__ == "__main__":
    sys.stdout.write(table())
