"""A real `zkv worker` that finishes the shop's jobs only during its turns.

Between turns, each of its slots holds a job that waits at a gate. A further job arrives there only when the worker has
finished one, so the arrivals count the finished jobs. The files of the gate are in the directory SCALING_GATE.

The worker's clock is as slow as the nodes. Otherwise, what it has read ahead would be outdated after each exchange.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from tools.application.oltp.invariants import Outcomes
from tools.harness import Bench
from tools.harness.loads import run_callers
from tools.scaling.loads import CALLERS, TIMEOUT_S, Task
from tools.scaling.shop import Shop
from zkv.client.queues import blocking as queues

_BACKLOG: Final = 2_000  # jobs for each worker, more than it finishes in a turn
_WARM_UP: Final = 4_500  # a worker has then served each partition once
_AT_ONCE: Final = 10
_POLL_S: Final = 0.02


class Jobs:
    """Starts a worker."""

    def __init__(self, bench: Bench, task: Task) -> None:
        self._shop = Shop(task.address, has_tenants=task.has_tenants)
        self._gate = gate = bench.directory()
        self._added = 0
        self._warm_up = _WARM_UP if task.has_tenants else 2 * CALLERS
        for name in ("arrived", "passed"):
            (gate / name).touch()
        command = f"-m zkv worker {__name__}:app --concurrency {CALLERS} --lease 1h --address {task.address}"
        variables = {"SCALING_GATE": str(gate), "SCALING_TENANTS": "1" * task.has_tenants}
        variables["SCALING_SLOWER"] = str(task.slower)
        log = bench.enter((gate / "log").open("w"))
        self._worker = bench.python(*command.split(), env=variables, stdout=log, stderr=log)
        bench.stack.callback(self._worker.kill)  # its jobs would wait at the gate

    async def prepare(self) -> None:
        """Replace the finished jobs. Before the first turn, let the worker fill its caches."""
        commits = (max(self._count("passed"), self._warm_up) + _BACKLOG - self._added) // _AT_ONCE
        await run_callers(CALLERS, lambda _: self._shop.add_jobs(_AT_ONCE), range(commits))
        self._added += max(commits, 0) * _AT_ONCE
        if not self._count("passed"):
            await self._open_during(self._until(lambda: self._count("passed") >= self._warm_up))

    async def run(self, end: asyncio.Event) -> Outcomes:
        """Open the gate until `end` is set."""
        before = self._count("arrived")
        await self._open_during(end.wait())
        return Outcomes({("job", "done"): self._count("arrived") - before})

    def _count(self, name: str) -> int:
        return (self._gate / name).stat().st_size

    async def _open_during(self, waiting: Awaitable[object]) -> None:
        (self._gate / "open").touch()
        await waiting
        (self._gate / "open").unlink()
        await self._until(lambda: self._count("arrived") - self._count("passed") >= CALLERS)

    async def _until(self, condition: Callable[[], bool]) -> None:
        end_s = time.monotonic() + TIMEOUT_S
        while not condition():
            if time.monotonic() > end_s or self._worker.poll() is not None:
                raise TimeoutError(f"the worker gets no jobs:\n{(self._gate / 'log').read_text()[-2_000:]}")
            await asyncio.sleep(_POLL_S)


if "SCALING_GATE" in os.environ:  # in the worker
    _GATE = Path(os.environ["SCALING_GATE"])
    _ARRIVED, _PASSED = (os.open(_GATE / name, os.O_WRONLY | os.O_APPEND) for name in ("arrived", "passed"))
    _first, _slower = asyncio.Lock(), float(os.environ["SCALING_SLOWER"])
    vars(queues)["now_ms"] = lambda: int(1_000 * time.monotonic() / _slower)

    async def _pass_gate(customer: int) -> None:
        os.write(_ARRIVED, b".")
        async with _first:
            while not (_GATE / "open").exists():
                await asyncio.sleep(_POLL_S)
        os.write(_PASSED, b".")

    app = Shop(os.environ["ZKV_ADDRESS"], has_tenants=bool(os.environ["SCALING_TENANTS"]), send_mail=_pass_gate).app
