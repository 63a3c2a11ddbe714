"""One cluster of slowed nodes, and the processes that send its loads."""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from tools.harness import Bench, Remote
from tools.scaling.loads import TIMEOUT_S, Result, Task
from tools.scaling.sender import Sender
from tools.scaling.slowed import Control
from zkv import limits
from zkv.core.client import admin
from zkv.core.shard.descriptor import leader_of
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster

NODES_PER_PROCESS: Final = 3  # so many nodes get one load process
HASTE: Final = 8
_HOT: Final = 20  # `zkv tune --hot`: a small machine cannot make the load at which a large cluster splits by default
_ELECTION_S: Final = 5  # a slowed node answers late
_BUSY_PART: Final = 0.005  # of all requests; a shard with fewer is idle
_POLL_S: Final = 0.5


class _SlowedCluster(Cluster):
    def __init__(self, nodes: int, control: Path, haste: int) -> None:
        self._launcher = ["tools.scaling.slowed", str(control), str(haste)]
        super().__init__(nodes)

    def command(self, name: str) -> list[str]:
        python, option, _, *arguments = super().command(name)
        return [python, option, *self._launcher, *arguments]


class Spread(NamedTuple):
    """The busy shards, and the requests of all nodes divided by those of the busiest: as leaders, and as replicas."""

    shards: int
    leaders: float
    replicas: float


class Rig:
    """Starts a cluster whose nodes count as separate machines. `outcomes` adds up those of all turns, by load."""

    def __init__(self, bench: Bench, nodes: int, haste: int = HASTE) -> None:
        self._bench = bench
        path = bench.directory() / "control"
        self.control = Control(path)
        self.cluster = bench.enter(_SlowedCluster(nodes, path, haste))
        self.client = bench.client(self.cluster, TIMEOUT_S)
        self.outcomes: dict[str, Counter[tuple[str, str]]] = {}
        self._workers: list[Remote[Sender]] = []
        for request in (
            admin.set_election_time(_ELECTION_S),
            admin.set_gathering(is_on=False),
            admin.set_load_split(_HOT, limits.HOT_MS / 1_000 / haste),
        ):
            self.client.ask(request).result()
        self.client.create_table("unused", shards=1)  # an app waits until the cluster has a table
        self.client.drop_table("default")  # its shards depend on when each node has joined

    @property
    def nodes(self) -> list[str]:
        """The names of the nodes."""
        return self.cluster.names[1:]

    def cpu_s(self) -> list[float]:
        """Return the CPU time that each node has used."""
        return [cpu_s_of(self.cluster.pid(node)) for node in self.nodes]

    def warm(self, task: Task, processes: int) -> list[Remote[Sender]]:
        """Return so many load processes, when they are ready for a turn of this load."""
        while len(self._workers) < processes:
            self._workers.append(self._bench.process(Sender))
        for ready in [worker.submit(Sender.prepare, task) for worker in self._workers[:processes]]:
            ready()
        return self._workers[:processes]

    @contextmanager
    def sending(self, load: str, workers: list[Remote[Sender]]) -> Iterator[list[Result]]:
        """Send the load during the block. Afterwards, all calls have ended, and the list has each process's result."""
        results: list[Result] = []
        for worker in workers:
            worker.call(Sender.begin)
        yield results
        results += [result() for result in [worker.submit(Sender.end) for worker in workers]]
        for result in results:
            self.outcomes.setdefault(load, Counter()).update(result.outcomes)

    def places(self) -> dict[int, object]:
        """Return the replicas and the leader of each shard."""
        return {one.shard: (one.membership, one.leader_member()) for one in self.client.shard_map().shards}

    def spread(self) -> Spread:
        """Return how far the recent requests have spread."""
        status = self.client.status()["coordinator"]
        asked = status["asked"] if status is not None else {}
        assert isinstance(asked, dict)
        total = sum(row["requests"] for row in asked.values())
        led, held, shards = Counter[str](), Counter[str](), 0
        for info in self.client.shard_map().shards:
            requests = asked.get(str(info.shard), {"requests": 0})["requests"]
            shards += requests > _BUSY_PART * total
            led[leader_of(info)] += requests
            held.update({str(voter.node): requests for voter in info.membership.voters})
        return Spread(shards, *[round(one.total() / max(*one.values(), 1), 1) for one in (led, held)])


def wait_for_rest(rigs: Sequence[Rig], quiet_s: float, most_s: float) -> float | None:
    """Wait until no shard has split, moved or changed its leader for `quiet_s`. Return the seconds of the changes.

    None: shards still change after `most_s`.
    """
    began = changed = time.monotonic()
    known = [rig.places() for rig in rigs]
    while (now := time.monotonic()) < changed + quiet_s:
        if changed > began + most_s:
            return None
        if (places := [rig.places() for rig in rigs]) != known:
            known, changed = places, now
        time.sleep(_POLL_S)
    return changed - began
