"""The ways to repeat a call: by concurrent callers, in a thread beside a measurement, or as a probe that is timed."""

import asyncio
import itertools
import math
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import zkv
from tools.harness.bench import Bench
from tools.harness.results import Figures, latencies

_Call = Callable[[zkv.Client, int], object]


async def run_callers(
    callers: int,
    call: Callable[[int], Awaitable[object]],
    numbers: Iterable[int] | None = None,
    *,
    seconds: float = math.inf,
    in_threads: bool = False,
) -> int:
    """Let each caller await `call` with the next number, until the numbers or the seconds end. Return the calls.

    The numbers are 0, 1, 2 and so on by default. A blocking library needs its callers `in_threads`.
    """
    left, end_s = itertools.count() if numbers is None else iter(numbers), time.monotonic() + seconds

    async def repeat() -> int:
        calls = 0
        for number in left:
            await call(number)
            calls += 1
            if time.monotonic() >= end_s:
                break
        return calls

    if in_threads:
        with ThreadPoolExecutor(callers) as pool:
            return sum(pool.map(asyncio.run, [repeat() for _ in range(callers)]))
    return sum(await asyncio.gather(*[repeat() for _ in range(callers)]))


async def rate_of(callers: int, call: Callable[[int], Awaitable[object]], seconds: float) -> float:
    """Return the calls a second of these callers."""
    began_s = time.monotonic()
    return await run_callers(callers, call, seconds=seconds) / (time.monotonic() - began_s)


@contextmanager
def repeating(work: Callable[[int], object], pause_s: float) -> Iterator[Callable[[], int]]:
    """Call `work` with 1, 2, 3 and so on in a thread during the block, and raise its error afterwards.

    Yields a function that ends the work sooner, and returns the number of calls.
    """
    done, pool = threading.Event(), ThreadPoolExecutor(1)

    def repeat() -> int:
        calls = 0
        while not done.wait(pause_s):
            calls += 1
            work(calls)
        return calls

    def stop() -> int:
        done.set()
        return running.result()

    running = pool.submit(repeat)
    try:
        yield stop
    finally:
        done.set()
        pool.shutdown(wait=False)  # after an error of the block, the work may never return
    stop()


class Probe:
    """A client that repeats calls and times them. Start it by `Bench.process`, so that the load does not delay it.

    Each of `calls` gets the client and a serial number. The client has the default timeout unless it is given one.
    """

    def __init__(
        self, bench: Bench, addresses: list[str], calls: list[_Call], pause_s: float, timeout_s: float = 5
    ) -> None:
        self._client = bench.enter(zkv.connect(*addresses, timeout_s=timeout_s))
        self._seen: list[tuple[float, bool]] = []  # the seconds of each call, and whether it has failed
        for call in calls:
            call(self._client, 0)  # opens the connections
        bench.enter(repeating(partial(self._time, calls), pause_s))

    def take(self) -> Figures:
        """Return the figures of the calls that have ended since the last `take`."""
        seen, self._seen = self._seen, []
        return latencies([one for one, _ in seen]) | {"calls": len(seen), "errors": sum(failed for _, failed in seen)}

    def _time(self, calls: list[_Call], number: int) -> None:
        for call in calls:
            began_s, has_failed = time.monotonic(), False
            try:
                call(self._client, number)
            except zkv.ZkvError:
                has_failed = True
            self._seen.append((time.monotonic() - began_s, has_failed))
