"""The part of a run that concerns gateways: their processes, their faults, and the loads of their clients."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from random import Random

from zkv.lab.loads import kinds
from zkv.lab.loads.load import Scale, WrongReply, persist
from zkv.lab.loads.mongo_load import MongoLoad
from zkv.lab.loads.redis_load import RedisLoad
from zkv.lab.sim.environment.world import World
from zkv.lab.sim.faults.injector import FaultInjector
from zkv.lab.sim.faults.swarm import Swarm
from zkv.lab.sim.gateways import garbage
from zkv.lab.sim.gateways.gateway import SimGateway
from zkv.lab.sim.gateways.processes import GatewayProcesses
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.report import Report
from zkv.server.slow_log import SLOW_LOG

_GARBAGE_S = 120  # how long gateways may take to delete the rows that no key or collection uses
_GARBAGE_POLL_S = 2


class Gateways:
    """Runs `count` gateways and the loads of their clients within a run, and checks them at its end.

    `new_process` creates a simulated process with a native client.
    """

    def __init__(
        self, world: World, swarm: Swarm, count: int, new_process: Callable[[str], SimClient], report: Report
    ) -> None:
        self._world = world
        self._report = report
        names = [name for name in swarm.kinds if name in kinds.LOADS]
        self._protocols = [
            protocol for protocol in ("redis", "mongo") if any(name.startswith(protocol) for name in names)
        ]
        self._processes = GatewayProcesses(
            world, report, new_process, count, self._protocols, has_modes="redis failover" in names
        )
        self._gateways = self._processes.gateways
        self._driver = self._processes.driver
        is_alone = [name for name in names if name.startswith("mongo")] == ["mongo model"]
        pause_s = world.rng("load pace").choice([0.15, 0.3, 0.3])
        split_bytes = world.rng("split size").choice([0, 1_000, 3_000])
        may_flush_all = [name for name in names if name.startswith("redis")] == ["redis flushes"]
        self._scale = Scale(
            pause_s,
            padding=40,
            key_uses=15,
            may_restore=is_alone,
            split_bytes=split_bytes,
            may_flush_all=may_flush_all,
            has_approximate_indexes=world.rng("approximate indexes").random() < 0.5,
        )
        self._loads = [kinds.LOADS[name](self._driver, world.rng(f"load {name}"), self._scale) for name in names]
        self._stopping = asyncio.Event()
        self._running: asyncio.Task[None] | None = None

    def add_faults(self, injector: FaultInjector) -> None:
        """Let the injector kill, pause and stop gateways."""
        injector.add("kill gateway", partial(self._inject, injector, SimGateway.kill))
        injector.add("stop gateway", partial(self._inject, injector, SimGateway.stop))
        injector.add("pause gateway", partial(self._inject, injector, lambda gateway: gateway.process.pause()))

    def _inject(self, injector: FaultInjector, fault: Callable[[SimGateway], None], rng: Random) -> str:
        gateway = rng.choice(self._gateways)
        if not gateway.is_serving or gateway.process.paused:
            return ""
        fault(gateway)
        return f"{gateway.name} {injector.undo_later(3_000, partial(self._repair, gateway))}"

    def _repair(self, gateway: SimGateway) -> None:
        gateway.process.resume()
        if not gateway.is_serving:
            gateway.kill()
            gateway.start()

    def prepare(self) -> None:
        """Wait for the gateways, and create what the loads need."""
        self._processes.wait_until_serving()
        self._processes.complete(kinds.prepare(self._loads))

    def start(self) -> None:
        """Start the clients of the loads, after the last steps of the previous burst have ended."""
        self._wait_for_loads()
        self._stopping = asyncio.Event()
        self._running = self._processes.begin(kinds.run(self._loads, self._stopping))

    def stop(self) -> None:
        """Tell the loads to stop, without waiting for them, and resume or restart each gateway that is impaired."""
        self._processes.program.loop.call_soon(self._stopping.set)
        for gateway in self._gateways:
            self._repair(gateway)

    def check(self) -> None:
        """Check the loads after the cluster has recovered, and add their failures to the report.

        If the run has passed so far, also delete all data, and check that no garbage remains.
        """
        self._wait_for_loads()
        for failure in self._processes.complete(kinds.finish(self._loads)):
            self._report.fail(failure)
        if self._report.passed:
            self._processes.complete(self._check_garbage())
        self._processes.report_unhandled_errors()

    async def _check_garbage(self) -> None:
        arguments = (self._driver, self._world.rng("garbage"), self._scale)
        if "redis" in self._protocols:
            await persist(partial(garbage.delete_keys, RedisLoad(*arguments)))
        if "mongo" in self._protocols:
            await persist(partial(garbage.delete_documents, MongoLoad(*arguments)))
        for _ in range(_GARBAGE_S // _GARBAGE_POLL_S):
            if not (rows := await persist(partial(garbage.remaining_rows, self._driver.client))):
                return
            await asyncio.sleep(_GARBAGE_POLL_S)
        raise WrongReply(f"{len(rows)} rows remain {_GARBAGE_S} s after all data was deleted: {rows[:3]}")

    def _wait_for_loads(self) -> None:
        if self._running is not None:
            self._processes.wait_for(self._running)

    def end(self) -> None:
        """End all processes, and add the outcomes of the loads to the report."""
        self._processes.end(self._loads)


class _Log(logging.Handler):
    def __init__(self, world: World, report: Report) -> None:
        super().__init__()
        self._world = world
        self._report = report

    def emit(self, record: logging.LogRecord) -> None:
        if getattr(asyncio._get_running_loop(), "is_ended", False):  # a killed process: its requests were cancelled
            return
        self._world.log(f"a gateway logs: {record.getMessage()}")
        if record.levelno >= logging.ERROR:
            self._report.fail(f"a gateway logs an error: {record.getMessage()}")


@contextmanager
def traced_log(world: World, report: Report) -> Iterator[None]:
    """Within the block, the log of the gateways is part of the trace. An error in it is a failure.

    The log of slow requests is off, because its threshold and rate limit belong to the real process and outlast a run.
    """
    log = logging.getLogger("zkv")
    before = log.handlers, log.propagate, log.level
    slow_s = SLOW_LOG.after_s
    SLOW_LOG.set_threshold(0)
    log.handlers, log.propagate = [_Log(world, report)], False
    log.setLevel(logging.INFO)
    try:
        yield
    finally:
        log.handlers, log.propagate = before[:2]
        log.setLevel(before[2])
        SLOW_LOG.after_s = slow_s
