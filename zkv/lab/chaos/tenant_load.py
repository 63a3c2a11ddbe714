"""The process that runs the loads of tenants and of copies on a real cluster, until its stdin closes.

The check of a history needs few calls of unknown effect. So the loads have rounds, each with new apps and checks.
"""

import asyncio
import sys
from collections import Counter
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random

import msgspec

import zkv
from zkv.lab.chaos.gateway_load import GatewayResult, closed_stdin
from zkv.lab.loads import kinds
from zkv.lab.loads.copies.load import CopiedReads
from zkv.lab.loads.load import PATIENT_S, Load, Scale
from zkv.lab.loads.tenants.load import Tenants

_OPERATIONS = 60  # the native load sends so many operations for each step of a caller here
_ROUND_S = 10
_SLOWNESS = 2


class TenantLoadSettings(msgspec.Struct, frozen=True):
    """`rate_per_s` is the rate of the native load. The process writes a GatewayResult to the file `result`."""

    name: str
    addresses: list[str]
    seed: int
    rate_per_s: float
    result: str


async def _main(settings: TenantLoadSettings) -> None:
    stopping, counts, failures = closed_stdin(), dict[str, dict[str, int]](), dict[str, list[str]]()
    for number in count():
        for load in await _run_round(settings, number, stopping):
            counts[load.name] = load.counts + Counter(counts.get(load.name))
            failures[load.name] = load.failures
        if any(failures.values()) or stopping.is_set():
            break
    result = GatewayResult(counts, failures)
    Path(settings.result).write_bytes(msgspec.json.encode(result))


async def _run_round(settings: TenantLoadSettings, number: int, stopping: asyncio.Event) -> list[Load]:
    from zkv.lab.chaos.gateway_drivers import RealDriver  # it needs redis-py, which is an extra

    rng, scale = Random(f"{settings.seed} {number}"), Scale(_OPERATIONS / settings.rate_per_s, 0, 0)
    async with (
        zkv.AsyncClient(*settings.addresses, timeout_s=PATIENT_S) as first,
        zkv.AsyncClient(*settings.addresses, timeout_s=PATIENT_S) as second,
    ):
        driver = RealDriver(first, [], rng)
        loads: list[Load] = [
            Tenants(driver, rng, scale, [first, second], f"billing{number}", _SLOWNESS),
            CopiedReads(driver, rng, scale, f"copies{number}", _SLOWNESS),
        ]
        await kinds.prepare(loads)
        running = asyncio.create_task(kinds.run(loads, ending := asyncio.Event()))
        with suppress(TimeoutError):
            await asyncio.wait_for(stopping.wait(), _ROUND_S)
        ending.set()
        await running
        await kinds.finish(loads)
    return loads


if __name__ == "__main__":
    asyncio.run(_main(msgspec.json.decode(sys.argv[1].encode(), type=TenantLoadSettings)))
