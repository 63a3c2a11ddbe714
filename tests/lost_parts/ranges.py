"""Chooses lost ranges, and runs a repair that is interrupted and has clients beside it."""

from collections.abc import Callable, Sequence
from random import Random
from types import SimpleNamespace
from typing import Any

from zkv.core.client.steps import Steps
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import ZkvError
from zkv.lost_parts.losses import Loss


def table_named(name: str, partitioner: Partitioner = Partitioner.RANGE) -> Any:
    return SimpleNamespace(name=name, partitioner=partitioner, delimiter=b"/" * (partitioner == Partitioner.RANGE))


def some_range(rng: Random, keys: Sequence[bytes], kind_of: Callable[[bytes], object]) -> Loss:
    """A range between two of the sorted keys. It has a row of each kind equally often."""
    kind = rng.choice([*dict.fromkeys(map(kind_of, keys))])
    place = rng.choice([place for place, key in enumerate(keys) if kind_of(key) == kind])
    length = rng.choice((1, 1, 2, 5, 20, len(keys) // 3))
    first = max(place - rng.randrange(length), 0)
    after = first + length
    return Loss(1, keys[first - 1] + b"\0" if first else b"", keys[after] if after < len(keys) else b"")


def with_clients(steps: Steps[None], between: Callable[[], Steps[Any]], requests: int = 10**6) -> Steps[None]:
    """Run `between` before each request of a repair, which is interrupted after this number of requests."""
    resume, answer = steps.send, None
    for _ in range(requests):
        try:
            request = resume(answer)
        except StopIteration:
            return
        yield from between()
        try:
            resume, answer = steps.send, (yield request)
        except ZkvError as error:
            resume, answer = steps.throw, error
