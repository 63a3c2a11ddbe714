"""Two gateways on a simulated cluster without faults, for tests that send their own commands."""

from collections.abc import Iterator
from contextlib import contextmanager

from zkv.lab.loads.driver import ErrorReply
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import Run


class Simulation:
    """`driver` connects to the gateways. `run` runs a coroutine in simulated time."""

    def __init__(self, run: Run) -> None:
        assert run.gateways is not None
        self.world, self.cluster = run.world, run.cluster
        self.driver = run.gateways._driver
        self.gateways = run.gateways._gateways
        self.run = run.gateways._processes.complete
        for gateway in self.gateways:
            gateway.process.router.cache.capacity = 1_000_000

    def hits(self, gateway: int) -> int:
        """The keys that the read cache of a gateway has answered."""
        return self.gateways[gateway].client.cache_statistics().hits


class Redis:
    """One connection. A call sends a command and returns its reply; of an error, only the code."""

    def __init__(self, simulation: Simulation, gateway: int) -> None:
        self._run = simulation.run
        self._connection = simulation.run(simulation.driver.redis(gateway))

    def pipeline(self, *commands: str) -> list[object]:
        replies = self._run(self._connection.send([command.split() for command in commands], 30))
        return [reply.text.split()[0] if isinstance(reply, ErrorReply) else reply for reply in replies]

    def __call__(self, command: str) -> object:
        return self.pipeline(command)[0]

    def close(self) -> None:
        self._run(self._connection.close())


@contextmanager
def two_gateways() -> Iterator[Simulation]:
    run = Run(1, Plan(gateways=2, include=("redis model", "mongo model"), without=("loss", "doze", "resharding")), None)
    with run.ending():
        run.start()
        yield Simulation(run)
    assert run.report.failures == []
