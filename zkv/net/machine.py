"""The machine's clocks, random numbers and temporary files, in a form that the simulator can replace.

Gateways and the asyncio client use them, because they also run in simulations. Callers write `machine.wall_s()` and do
not import the functions, so that `replaced` reaches each call.
"""

import random as _random
import secrets
import socket
import time
from collections.abc import Callable
from functools import cache, partial
from hashlib import blake2b
from io import BytesIO
from pathlib import Path
from typing import BinaryIO, NamedTuple

from zkv.net.clock import CLOCK
from zkv.net.own_descriptors import kept_from_forks


def _temporary_file() -> BinaryIO:
    """A file with mode 0600 and no name, so it is deleted when it is closed or the process is killed."""
    import tempfile  # not above: it slows the start of each command

    return kept_from_forks(tempfile.TemporaryFile(buffering=0, prefix="zkv-"))


wall_s: Callable[[], float] = time.time  # since 1970; it can jump; a gateway puts the cluster's time here
monotonic_s: Callable[[], float] = partial(time.clock_gettime, CLOCK)  # includes suspended time, unlike asyncio's
random: Callable[[], float] = _random.random  # at least 0, less than 1; predictable
token_bytes: Callable[[int], bytes] = secrets.token_bytes  # unpredictable
temporary_file: Callable[[], BinaryIO] = _temporary_file
thread_cpu_s: Callable[[], float] = time.thread_time  # only for work that a simulation does not have


class Machine(NamedTuple):
    """A set of replacements for the functions of this module; see `replaced`."""

    wall_s: Callable[[], float]
    monotonic_s: Callable[[], float]
    random: Callable[[], float]
    token_bytes: Callable[[int], bytes]
    temporary_file: Callable[[], BinaryIO] = BytesIO


@cache
def machine_id() -> str:
    """Return an id that all processes and containers of one kernel share, as they share its time of day."""
    try:
        name = Path("/proc/sys/kernel/random/boot_id").read_text()
    except OSError:
        name = socket.gethostname()
    return blake2b(name.encode(), digest_size=6).hexdigest()


def now_ms() -> int:
    """`clock.now_ms` for code that also runs in simulations."""
    return int(monotonic_s() * 1_000)


def random_id() -> int:
    """An unpredictable number of 62 bits."""
    return int.from_bytes(token_bytes(8)) >> 2


def replaced(other: Machine) -> Machine:
    """Use the functions of another machine from now on. Returns those used before."""
    global wall_s, monotonic_s, random, token_bytes, temporary_file
    before = Machine(wall_s, monotonic_s, random, token_bytes, temporary_file)
    wall_s, monotonic_s, random, token_bytes, temporary_file = other
    return before
