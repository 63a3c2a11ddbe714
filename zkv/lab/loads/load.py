"""What all loads share: their steps, unique names, failures, and the final reads."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from random import Random
from typing import Final, Protocol

from zkv.errors import Effect, ZkvError
from zkv.lab.loads.driver import Driver, Refused, Unanswered
from zkv.testing.checkers.history import ENDLESS_NS

Step = Callable[[], Awaitable[None]]
PATIENT_S: Final = 20.0  # the timeout of a client that waits for each reply
_SPREAD_S: Final = 0.002
_AT_ONCE: Final = 0.25  # the share of the steps that follow the last one without a pause
_RETRY_S: Final = 0.2
_PERSIST_S: Final = 90.0
_FAILURES_MAX: Final = 5  # a load records at most so many failures
_FAILURE_CHARACTERS: Final = 2_000


class WrongReply(Exception):
    """A reply contradicts a guarantee of zkv. The load records this as a failure."""


class Outcome(Protocol):
    """The record of an operation in any history, as far as `Load.recorded` fills it in."""

    ended_ns: int
    effect: Effect


@dataclass(frozen=True, slots=True)
class Scale:
    """The pace and size of the loads in one run.

    `pause_s` is the usual time between two steps of a client. `padding` is the most characters that are added to a
    value. After about `key_uses` writes, a load continues with new keys. Resharding lets shards split above
    `split_bytes`; 0 keeps the cluster's size.

    `may_restore` is true if no other load uses the table `documents`, and `may_flush_all` if no other load uses Redis.
    With `has_approximate_indexes`, collated indexes begin with approximate keys, which gateways must replace.
    """

    pause_s: float
    padding: int
    key_uses: int
    may_restore: bool = False
    split_bytes: int = 0
    may_flush_all: bool = False
    has_approximate_indexes: bool = False


class Load:
    """The base class of all loads. A load has several clients, each of which repeats one of its `steps`.

    A run calls `prepare`, then `run` during the faults, and `finish` after them. A step that raises Unanswered is only
    counted, because faults cause that. WrongReply and Refused are failures, and the first failure stops all clients of
    the load.

    `failures` has the failures as text, and `counts` the number of steps by outcome.
    """

    name = ""

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        self.driver = driver
        self.rng = rng
        self.scale = scale
        self.failures: list[str] = []
        self.counts: Counter[str] = Counter()
        self._names = 0

    async def prepare(self) -> None:
        """Create what the steps need. It is repeated after Unanswered."""

    def steps(self) -> Sequence[Step]:
        """Return one step for each client. The client repeats its step until the load stops."""
        raise NotImplementedError

    async def check(self) -> None:
        """Read the final state and check the history, after the last fault."""

    async def close(self) -> None:
        """Close the connections."""

    def pause_s(self) -> float:
        """Return the seconds until a client's next step. Most steps begin at similar times, so that they overlap."""
        interval_s, spread_s = self.scale.pause_s, self.rng.expovariate(1 / _SPREAD_S)
        if self.rng.random() < _AT_ONCE:
            return spread_s
        return interval_s - asyncio.get_running_loop().time() % interval_s + spread_s

    def fail(self, *failures: str) -> None:
        """Record these failures under the load's name, which stops its clients. A load keeps only its first five."""
        room = _FAILURES_MAX - len(self.failures)
        self.failures += [f"{self.name}: {failure[:_FAILURE_CHARACTERS]}" for failure in failures[:room]]

    def unique(self) -> str:
        """Return a name that this load has not used before."""
        self._names += 1
        return f"e{self._names}"

    def padded(self, name: str) -> str:
        """Return the name with a random amount of padding, which `unpadded` removes again."""
        return name + "." * self.rng.choice((0, self.scale.padding // 4, self.scale.padding))

    def gateway(self) -> int:
        """Return the number of a random gateway."""
        return self.rng.randrange(self.driver.gateways)

    @contextmanager
    def recorded(self, outcome: Outcome) -> Iterator[None]:
        """Record in `outcome` the effect and the end time of the command that the block sends.

        Unanswered is recorded and raised again; an unknown effect gets no end time. Any other error leaves `outcome`
        unchanged.
        """
        try:
            yield
        except Unanswered as error:
            outcome.effect = error.effect
            outcome.ended_ns = ENDLESS_NS if error.effect == "unknown" else self.driver.now_ns()
            raise
        outcome.effect, outcome.ended_ns = "done", self.driver.now_ns()

    async def together(self, steps: Sequence[Step]) -> None:
        """Run steps at the same time, and wait for all. Then raise the error of the first listed step that failed."""
        for result in await asyncio.gather(*[step() for step in steps], return_exceptions=True):
            if isinstance(result, BaseException):
                raise result

    async def run(self, stopping: asyncio.Event) -> None:
        """Let each client repeat its step until `stopping` is set or the load has a failure."""
        await asyncio.gather(*[self._repeat(step, stopping) for step in self.steps()])

    async def finish(self) -> None:
        """Run `check`, record its WrongReply or Refused as a failure, and close the connections."""
        with self._failing():
            await self.check()
        await self.close()

    async def _repeat(self, step: Step, stopping: asyncio.Event) -> None:
        while not stopping.is_set() and not self.failures:
            with self._failing():
                try:
                    await step()
                except Unanswered as error:
                    self.counts[error.effect] += 1
                else:
                    self.counts["done"] += 1
            with suppress(TimeoutError):
                async with asyncio.timeout(self.pause_s()):
                    await stopping.wait()

    @contextmanager
    def _failing(self) -> Iterator[None]:
        try:
            yield
        except (WrongReply, Refused) as error:
            self.fail(str(error))


def unpadded(value: str) -> str:
    """Return the name in a value that `Load.padded` has made."""
    return value.rstrip(".")


def expect(found: object, wanted: object, what: object) -> None:
    """Raise WrongReply unless `found` equals `wanted`. `what` names the command in the message."""
    if found != wanted:
        raise WrongReply(f"{what} returned {found!r}, not {wanted!r}")


async def persist[T](call: Callable[[], Awaitable[T]]) -> T:
    """Return the call's result, repeating it after Unanswered or ZkvError. Raises WrongReply after 90 seconds."""
    loop = asyncio.get_running_loop()
    end_s = loop.time() + _PERSIST_S
    while loop.time() < end_s:
        with suppress(Unanswered, ZkvError):
            return await call()
        await asyncio.sleep(_RETRY_S)
    try:
        return await call()
    except (Unanswered, ZkvError) as error:
        raise WrongReply(f"no result within {_PERSIST_S:g} s: {error}") from error
