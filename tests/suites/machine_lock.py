"""Lets the workers of one run share the machine, or one of them use it alone."""

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def machine_lock(directory: Path, *, alone: bool) -> Iterator[None]:
    """Hold the lock of the workers that use this directory.

    A worker keeps the entrance locked while it waits. Otherwise the others could share the machine in turns, and the
    one that needs it alone would wait until they have no more tests.
    """
    with (directory / "machine.lock").open("w") as machine:
        with (directory / "entrance.lock").open("w") as entrance:
            fcntl.flock(entrance, fcntl.LOCK_EX)
            fcntl.flock(machine, fcntl.LOCK_EX if alone else fcntl.LOCK_SH)
        try:
            yield
        finally:
            fcntl.flock(machine, fcntl.LOCK_UN)  # closing is not enough if a test has forked a process that still runs
