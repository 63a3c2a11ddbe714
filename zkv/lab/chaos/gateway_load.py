"""The process that runs the loads of `zkv.lab.loads` on real gateways. It checks them when its stdin closes."""

import asyncio
import sys
from pathlib import Path
from random import Random

import msgspec

import zkv
from zkv.lab.loads import kinds
from zkv.lab.loads.load import Scale
from zkv.testing.gateway import Gateway

_OPERATIONS = 150  # the native load sends so many operations for each step of a client here
_PADDING = 1_000  # a page of a Redis collection then has few elements
_KEY_USES = 40


class GatewayLoadSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of the process that loads the gateways.

    `rate_per_s` is the rate of the native load, from which its pace follows. It writes its GatewayResult to the file
    `result`.
    """

    name: str
    addresses: list[str]
    gateways: list[Gateway]
    seed: int
    rate_per_s: float
    result: str


class GatewayResult(msgspec.Struct, frozen=True):
    """The result of the loads of gateways. By the name of each load, it has the steps by outcome, and the failures."""

    counts: dict[str, dict[str, int]]
    failures: dict[str, list[str]]


def read_results(*paths: Path) -> GatewayResult | None:
    """Read and combine the results of processes. Returns None if none has written one."""
    results = [msgspec.json.decode(path.read_bytes(), type=GatewayResult) for path in paths if path.exists()]
    whole = GatewayResult({}, {})
    for result in results:
        whole.counts.update(result.counts)
        whole.failures.update(result.failures)
    return whole if results else None


def closed_stdin() -> asyncio.Event:
    """Return an event that is set when the stdin of this process closes."""
    stopping, loop = asyncio.Event(), asyncio.get_running_loop()

    def stop() -> None:
        loop.remove_reader(sys.stdin)
        stopping.set()

    loop.add_reader(sys.stdin, stop)
    return stopping


async def _main(settings: GatewayLoadSettings) -> None:
    from zkv.lab.chaos.gateway_drivers import RealDriver  # it needs redis-py, which is an extra

    stopping = closed_stdin()
    async with zkv.AsyncClient(*settings.addresses) as client:
        driver = RealDriver(client, settings.gateways, Random(settings.seed))
        scale = Scale(_OPERATIONS / settings.rate_per_s, _PADDING, _KEY_USES)
        loads = [load(driver, Random(f"{settings.seed} {name}"), scale) for name, load in kinds.REAL_LOADS.items()]
        await kinds.prepare(loads)
        await kinds.run(loads, stopping)
        await kinds.finish(loads)
        await driver.close()
    result = GatewayResult({load.name: load.counts for load in loads}, {load.name: load.failures for load in loads})
    Path(settings.result).write_bytes(msgspec.json.encode(result))


if __name__ == "__main__":
    asyncio.run(_main(msgspec.json.decode(sys.argv[1].encode(), type=GatewayLoadSettings)))
