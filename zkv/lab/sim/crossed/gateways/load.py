"""The crossed load of a seed with gateways: it starts them, runs the uses, and adds events such as flushes."""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any, Final

from zkv.core.client.steps import Pause, Steps
from zkv.errors import ZkvError
from zkv.lab.loads import kinds
from zkv.lab.loads.driver import Unanswered
from zkv.lab.loads.load import Scale
from zkv.lab.loads.resharding import cut_at_rows
from zkv.lab.sim.backups import State as Rows
from zkv.lab.sim.checkers.commit_times import CommitTimeChecker
from zkv.lab.sim.crossed import events, matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.gateways.documents import Documents
from zkv.lab.sim.crossed.gateways.migrations import MIGRATIONS, Migrations
from zkv.lab.sim.crossed.gateways.shard_keys import SHARD_KEYS, ShardKeys
from zkv.lab.sim.crossed.gateways.stream_times import STREAM_TIMES, StreamTimes
from zkv.lab.sim.crossed.gateways.trees import Trees
from zkv.lab.sim.crossed.gateways.use import Use
from zkv.lab.sim.crossed.gateways.wrong_clocks import (
    CORRECTED_CLOCKS,
    jump_and_return,
    scatter_clocks,
    set_clocks_apart,
    skew_clock,
)
from zkv.lab.sim.crossed.points import Points
from zkv.lab.sim.crossed.scene import Event, Scene
from zkv.lab.sim.gateways.processes import GatewayProcesses
from zkv.lab.sim.gateways.swarm import draw_limits

_USES: Final[dict[str, tuple[str, type[Use]]]] = {
    matrix.REDIS_TREES: ("redis", Trees),
    matrix.DOCUMENTS: ("mongo", Documents),
    SHARD_KEYS: ("mongo", ShardKeys),
    MIGRATIONS: ("mongo", Migrations),
    STREAM_TIMES: ("mongo", StreamTimes),
}
_GATEWAYS: Final = 2
_GATEWAY_KILL: Final = "gateway kill"
_SCALE: Final = Scale(pause_s=0.28, padding=20, key_uses=0)
_TINY_SHARE: Final = 0.1  # the probability of each optional tiny limit; each makes commands more expensive
_LARGE_SHARE: Final = 0.3  # the share of the runs in which the longer documents are large values
_CUT_SHARE: Final = 0.4  # the share of the splits that cut a key group
_KILLED_SHARE: Final = 0.2  # the share of the flushes and renames during which a gateway is killed
_APART_SHARE: Final = 0.7  # the share of the runs of "stream times" that begin with wrong clocks
_KILL_AFTER_S: Final = (0.002, 0.01, 0.05)
_POLL_S: Final = 0.02
_REDIS: Final = "zkv.gateway.redis.protocol.limits."


def gateway_limits(rng: Random, uses: Sequence[str]) -> dict[str, int]:
    """Draw tiny limits for the gateways. Half of the seeds keep the sweeper's long intervals, so garbage stays."""
    limits = draw_limits(rng, _TINY_SHARE) | {_REDIS + "FLUSH_ROWS_MAX": rng.choice((2, 900))}
    limits[_REDIS + "DELETED_STRINGS_MIN"] = 1  # the load deletes few strings, and only one at a time
    limits |= {"zkv.limits.RANGE_DELETION_BYTES_MIN": 0, "zkv.limits.DELETED_PAGE_ROWS": 5}
    if rng.random() < 0.5:
        del limits[_REDIS + "SWEEP_INTERVAL_S"], limits[_REDIS + "RENAMED_PAGES_S"]
    if rng.random() < _LARGE_SHARE:
        limits["zkv.documents.store.layout.limits.ROW_BYTES"] = 400
    if STREAM_TIMES in uses:  # `shardCollection` makes only two shards, which leaves room for splits
        limits["zkv.documents.store.spreading.cut_requests.BUCKETS"] = 2
    return limits


class GatewayLoad:
    """Runs the uses of Redis or MongoDB clients through two gateways. It implements `scene.Load`."""

    def __init__(self, scene: Scene, uses: Sequence[str]) -> None:
        self._scene = scene
        protocols = [_USES[name][0] for name in uses]
        self._processes = GatewayProcesses(scene.world, scene.report, scene.testbed.new_program, _GATEWAYS, protocols)
        self._uses = [_USES[name][1](self._processes.driver, scene.world.rng(name), _SCALE, scene) for name in uses]
        clocks = [*scene.cluster.servers(), *[one.process for one in self._processes.gateways]]
        self._clocks = [one.clock for one in clocks]
        self._times = CommitTimeChecker(scene.world, scene.cluster.nodes, clocks) if STREAM_TIMES in uses else None
        self._points = Points(scene, self._on_state)
        self._restorable: list[tuple[Rows, int, int]] = []
        self._stopping = asyncio.Event()
        self._running: asyncio.Task[None] | None = None

    @property
    def events(self) -> Mapping[str, Event]:
        """The events that this load adds or replaces, such as flushes, wrong clocks, and splits that may cut."""
        own: dict[str, Event] = {name: partial(self._command, name) for name in (matrix.FLUSH, matrix.RENAME)}
        if any(isinstance(use, ShardKeys | StreamTimes) for use in self._uses):
            own = {_GATEWAY_KILL: self._kill_gateway}
        if self._times:
            own[CORRECTED_CLOCKS] = partial(jump_and_return, self._processes.gateways)
        return own | {
            matrix.WRONG_CLOCK: partial(scatter_clocks if self._times else skew_clock, self._processes.gateways),
            matrix.SPLIT: self._split,
            matrix.BACKUP_POINT: self._points.take,
        }

    def prepare(self) -> None:
        """Create the tables, wait until the gateways serve, and let the uses create their data."""
        scene = self._scene
        if self._times and (rng := scene.world.rng("clocks apart")).random() < _APART_SHARE:
            set_clocks_apart(self._processes.gateways, scene, rng)
        for use in self._uses:
            scene.tables |= use.tables()
        for table in scene.tables:
            scene.complete(f"the creation of {table}", scene.create_table(table, scene.world.rng(f"table {table}")))
        self._processes.wait_until_serving()
        self._processes.complete(kinds.prepare(self._uses))

    def start(self) -> None:
        """Start the clients of all uses."""
        self._running = self._processes.begin(kinds.run(self._uses, self._stopping))

    def stop(self) -> None:
        """Tell the clients to begin no further command."""
        self._processes.program.loop.call_soon(self._stopping.set)

    def check(self) -> None:
        """Wait for the clients, check their histories, and add each failure to the run's report.

        If the run has taken backup points, a random one is restored and read through the gateways.
        """
        processes, scene = self._processes, self._scene
        assert self._running is not None, "the uses have begun"
        processes.wait_for(self._running)
        for clock in self._clocks:
            clock.ahead_s = 0
        processes.wait_until_serving()
        if self._restorable:
            scene.complete("the last point", self._points.read_last())
        processes.complete(kinds.finish(self._uses))
        if self._times is not None:
            scene.report.outcomes |= self._times.check()
        point = scene.world.rng("restored point").choice(self._restorable) if self._restorable else None
        for use in self._uses:
            if point is not None:
                processes.complete(use.check_restore(*point))
            use.check_histories()
            for failure in use.failures:
                scene.report.fail(failure)
        processes.report_unhandled_errors()

    def end(self) -> None:
        """End the processes of the gateways and clients."""
        self._processes.end(self._uses)

    def _on_state(self, name: str, rows: Rows, began_ns: int, ended_ns: int) -> None:
        if name == "a restore":
            self._restorable.append((rows, began_ns, ended_ns))

    def _command(self, event: str, scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
        """Let the use that owns the shard's table run the event, a flush or a rename, and wait for its end.

        Sometimes a gateway is killed and restarted meanwhile, which may be the one that executes the command.
        """
        use = next(use for use in self._uses if shard.table in use.tables())
        with scene.coverage.occurring(event, scene.shards(Place(shard.table))) as occurrence:
            task = self._begin(partial(use.flush if event == matrix.FLUSH else use.rename, shard, rng))
            if rng.random() < _KILLED_SHARE:
                yield from self._kill_gateway(scene, shard, rng)
            occurrence.took_effect = yield from _result(task)

    def _kill_gateway(self, scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
        del shard
        yield Pause(rng.choice(_KILL_AFTER_S))
        gateway = rng.choice(self._processes.gateways)
        scene.world.log(f"{gateway.name} is killed, and starts again")
        gateway.kill()
        gateway.start()

    def _split(self, scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
        """Choose at random between a split at the border of a slot or bucket, and cuts at rows of the shard's table."""
        if rng.random() >= _CUT_SHARE:
            return (yield from events.split(scene, shard, rng))
        before = scene.shards(Place(shard.table))
        with scene.coverage.occurring(matrix.SPLIT, before) as occurrence:
            yield from _result(self._begin(partial(cut_at_rows, self._processes.driver.client, shard.table, rng)))
            occurrence.took_effect = len(scene.shards(Place(shard.table))) > len(before)

    def _begin(self, call: Callable[[], Coroutine[Any, Any, None]]) -> "asyncio.Task[bool]":
        """Start a task for the call. Its result is True on success, and False after Unanswered or a ZkvError."""

        async def attempt() -> bool:
            with suppress(Unanswered, ZkvError):
                await call()
                return True
            return False

        return self._processes.begin(attempt())


def _result(task: "asyncio.Task[bool]") -> Steps[bool]:
    while not task.done():
        yield Pause(_POLL_S)
    return task.result()
