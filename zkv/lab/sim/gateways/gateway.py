"""A simulated gateway process with the shipped Redis and MongoDB services."""

import asyncio
from collections.abc import Callable, Sequence

from zkv.errors import ZkvError
from zkv.gateway.clock import GatewayClock
from zkv.gateway.redis.commands.scripts.worker_handles import LocalWorker
from zkv.gateway.redis.server.topology.listeners import Roles
from zkv.gateway.service import Listener, Service, load_service
from zkv.lab.loads.driver import Unanswered
from zkv.lab.loads.redis_jobs import JOB_LIST
from zkv.lab.sim.gateways.event_loop import SimulatedLoop
from zkv.lab.sim.gateways.program import Program
from zkv.lab.sim.gateways.transport import SimulatedTransport, connect
from zkv.lab.sim.processes.client import SimClient

_RESTART_S = 0.5  # after a start that failed
_MODES = ("", "cluster", "sentinel", "by shard")  # see Driver.redis


class SimGateway(Program):
    """A gateway process that runs the shipped services of `protocols` ("redis", "mongo").

    With `has_modes`, it also has the roles of a Sentinel and of a Redis Cluster node.
    """

    def __init__(
        self, process: SimClient, fail: Callable[[str], None], protocols: Sequence[str], *, has_modes: bool = False
    ) -> None:
        super().__init__(process, fail)
        self._protocols = protocols
        self._listeners = {mode: Listener(self.name, port) for port, mode in enumerate(_MODES, 1)}
        roles = Roles([self._listeners["cluster"]], [self._listeners["sentinel"]]) if has_modes else Roles()
        self._roles = roles._replace(writes_by_shard=[self._listeners["by shard"]])
        self._services: dict[str, Service] = {}  # those that accept connections
        self._transports: list[SimulatedTransport] = []
        self.loop.create_task(self._start_services())

    @property
    def is_serving(self) -> bool:
        """Whether the gateway accepts connections of all its protocols."""
        return len(self._services) == len(self._protocols)

    async def _start_services(self) -> None:
        clock = GatewayClock(self.client, self.name, self.process.clock.wall_s)
        self.wall_s = clock.wall_s
        await clock.start()
        self.loop.create_task(clock.keep_comparing())
        for name in self._protocols:
            while name not in self._services:
                redis = {"new_worker": LocalWorker, "roles": self._roles, "job_lists": [JOB_LIST.encode()]}
                options = redis if name == "redis" else {}
                service = load_service(name)(self.client, [self._listeners[""]], **options)
                try:
                    await service.start()
                    self._services[name] = service
                except ZkvError:
                    await asyncio.sleep(_RESTART_S)

    def accept(self, name: str, loop: SimulatedLoop, protocol: asyncio.Protocol, latency_us: int) -> None:
        """Accept a connection. `name` is a protocol, optionally followed by a space and a mode. Raises Unanswered."""
        name, _, mode = name.partition(" ")
        if (service := self._services.get(name)) is None:
            raise Unanswered(f"{self.name} refuses the connection", "none")
        server = (self.loop, lambda: service.connection(self._listeners[mode]))
        self._transports = [transport for transport in self._transports if not transport.is_closing()]
        self._transports.append(connect(self.process.world, (loop, protocol), server, latency_us))

    def kill(self) -> None:
        """End the process at once, and close its connections."""
        super().kill()
        self._services = {}
        for transport in self._transports:
            transport.close()

    def start(self) -> None:
        """Start the process and its services again, without any state."""
        super().start()
        self.loop.create_task(self._start_services())

    def stop(self) -> None:
        """Simulate SIGTERM: stop the services, and end."""
        services, self._services = [*self._services.values()], {}
        starts = self.process.starts

        async def stop() -> None:
            for service in reversed(services):
                await service.stop()
            self.process.world.after(0, lambda: self.kill() if self.process.starts == starts else None)

        self.loop.create_task(stop())
