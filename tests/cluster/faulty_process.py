"""Runs zkv with a simulated hardware fault: python -m tests.cluster.faulty_process FAULT VALUE -- ARGUMENTS OF ZKV...

flush FILE     every fdatasync fails with EIO once FILE exists
hang FILE      every fdatasync takes 10 ms, so that it runs in a thread, and waits while FILE exists
slow SECONDS   every fdatasync takes this much longer
clock SECONDS  the wall clock is behind by SECONDS, and the boot clock starts with the process, as after a reboot
"""

import errno
import os
import sys
import time
from pathlib import Path

from zkv.__main__ import main


def fail_flushes(trigger: Path) -> None:
    """Simulate a disk that loses written data."""
    fdatasync = os.fdatasync

    def failing(file: int) -> None:
        if trigger.exists():
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        fdatasync(file)

    os.fdatasync = failing  # type: ignore[assignment]  # all callers pass a descriptor


def slow_flushes(delay_s: float, trigger: Path | None = None) -> None:
    """Simulate a slow disk. With `trigger`, it is slow only while that file exists."""
    fdatasync = os.fdatasync

    def slow(file: int) -> None:
        if trigger is None or trigger.exists():
            time.sleep(delay_s)
        fdatasync(file)

    os.fdatasync = slow  # type: ignore[assignment]  # all callers pass a descriptor


def hang_flushes(trigger: Path) -> None:
    """Simulate a disk that stops answering."""
    fdatasync = os.fdatasync

    def hanging(file: int) -> None:
        time.sleep(0.01)
        while trigger.exists():
            time.sleep(0.01)
        fdatasync(file)

    os.fdatasync = hanging  # type: ignore[assignment]  # all callers pass a descriptor


def set_clocks_back(seconds: float) -> None:
    """Simulate a machine with an empty clock battery."""
    wall_clock, boot_clock = time.time, time.clock_gettime_ns
    began = boot_clock(time.CLOCK_BOOTTIME)
    time.time = lambda: wall_clock() - seconds
    time.time_ns = lambda: int((wall_clock() - seconds) * 1e9)
    time.clock_gettime_ns = lambda clock: boot_clock(clock) - began


if __name__ == "__main__":
    fault, value, _, *arguments = sys.argv[1:]
    if fault == "flush":
        fail_flushes(Path(value))
    elif fault == "hang":
        hang_flushes(Path(value))
    elif fault == "throttled":
        slow_flushes(0.5, Path(value))
    elif fault == "slow":
        slow_flushes(float(value))
    else:
        set_clocks_back(float(value))
    sys.argv = ["zkv", *arguments]
    main()
