"""The clocks and random numbers of the machine, for code that the simulator runs too: gateways and the asyncio client.

Callers write `machine.wall_s()` and do not import the functions, so that `replaced` reaches each of them.
"""

import random as _random
import secrets
import time
from collections.abc import Callable
from typing import NamedTuple

wall_s: Callable[[], float] = time.time  # since 1970; it can be set at any time
monotonic_s: Callable[[], float] = time.monotonic
random: Callable[[], float] = _random.random  # at least 0, less than 1; predictable
token_bytes: Callable[[int], bytes] = secrets.token_bytes  # unpredictable
thread_cpu_s: Callable[[], float] = time.thread_time  # only for work that a simulation does not have


class Machine(NamedTuple):
    """The functions of this module."""

    wall_s: Callable[[], float]
    monotonic_s: Callable[[], float]
    random: Callable[[], float]
    token_bytes: Callable[[int], bytes]


def random_id() -> int:
    """An unpredictable number of 62 bits."""
    return int.from_bytes(token_bytes(8)) >> 2


def replaced(other: Machine) -> Machine:
    """Use the functions of another machine from now on. Returns those used before."""
    global wall_s, monotonic_s, random, token_bytes
    before = Machine(wall_s, monotonic_s, random, token_bytes)
    wall_s, monotonic_s, random, token_bytes = other
    return before
