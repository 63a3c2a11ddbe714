"""Workers of a job list with redelivery, some of which leave with their job."""

import asyncio
from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Final

from zkv.gateway.redis.commands.redelivery_copies import held_key
from zkv.lab.loads.driver import Driver, Unanswered, Words
from zkv.lab.loads.load import Scale, Step, persist, unpadded
from zkv.lab.loads.redis_load import RedisLoad, success_of
from zkv.testing.checkers.cleared_list import Span

JOB_LIST: Final = "work*"  # the pattern that the gateways need
_LISTS: Final = ("work:{urgent}", "work")
_POPS: Final[Sequence[Words]] = (
    ("BRPOP", *_LISTS, "0.2"),
    ("BLPOP", "work", "0.2"),
    ("BLMPOP", "0.2", 2, *_LISTS, "RIGHT", "COUNT", 3),
)
_LEAVING_SHARE: Final = 0.2
_DRAIN_S: Final = 300.0  # how long the remaining jobs may take after the last fault


class Jobs(RedisLoad):
    """Pushes and pops jobs. Each must be done at least once despite all faults, and no copy may remain in the end."""

    name = "redis jobs"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._pushes: list[Span] = []
        self._done: set[str] = set()

    def steps(self) -> Sequence[Step]:
        """Return the steps of one producer and three workers."""
        return [self._push, self._work, self._work, self._work]

    async def _push(self) -> None:
        jobs = tuple(self.unique() for _ in range(self.rng.choice((1, 1, 1, 3))))
        self._pushes.append(Span(self.driver.now_ns(), elements=jobs))
        with self.recorded(self._pushes[-1]):
            await self.call("LPUSH", self.rng.choice(_LISTS), *map(self.padded, jobs))

    async def _work(self) -> None:
        pop = _POPS[-1] if self.is_patient else self.rng.choice(_POPS)
        async with self.connection() as connection:
            reply = success_of((await connection.send([pop], self.timeout_s()))[0], pop)
            if reply is None:
                return
            if not self.is_patient and self.rng.random() < _LEAVING_SHARE:
                raise Unanswered("the worker has left")
            self._done.update(map(unpadded, reply[1] if pop[0] == "BLMPOP" else reply[1:]))
            if self.is_patient or self.rng.random() < 0.5:
                await connection.send([("PING",)], self.timeout_s())

    async def check(self) -> None:
        """Work until the lists and the copies of held jobs are empty, and compare the done jobs with the pushes.

        Each acknowledged job must have been done, and no job whose push had no effect.
        """
        loop, keys = asyncio.get_running_loop(), [*_LISTS, *[held_key(key.encode()).decode() for key in _LISTS]]
        end_s = loop.time() + _DRAIN_S
        while await persist(partial(self.call, "EXISTS", *keys)):
            if loop.time() > end_s:
                self.fail(f"jobs or their copies are left after {_DRAIN_S:g} s of work")
                return
            await persist(self._work)
        possible = {job for push in self._pushes if push.effect != "none" for job in push.elements}
        pushed = [job for push in self._pushes if push.effect == "done" for job in push.elements]
        self.fail(*(f"job {job} was not pushed" for job in sorted(self._done - possible)))
        if missing := [job for job in pushed if job not in self._done]:
            self.fail(f"lost: {missing} were pushed, and no worker has done them")
