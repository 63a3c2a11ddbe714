"""`--watchdog`: kills a process whose event loop is stuck, so that its supervisor starts it again.

A timer of the kernel sends SIGKILL unless the loop keeps putting it off. That also ends a process in which no thread
can run. Unlike the watchdog of systemd, it covers each node or worker of a unit separately. The timer begins with the
loop, and `exec` deletes it, so a recovery may take any time.
"""

import ctypes
import faulthandler
import os
import signal
import sys
import time
from threading import Thread
from typing import Final

from zkv.errors import StartError
from zkv.server.probes import STARTING, AskReadiness

_RESETS: Final = 10  # within one limit
_DUMP_S: Final = 1  # for the stacks of all threads, before the kill


class _SignalEvent(ctypes.Structure):
    """Linux's `struct sigevent`. Zeros in `rest` ask for a signal to the process."""

    _fields_ = (("value", ctypes.c_void_p), ("number", ctypes.c_int), ("rest", ctypes.c_int * 14))


def start_watchdog(limit_s: float, ask: AskReadiness) -> None:
    """Kill this process once `ask` has had no answer from the loop for `limit_s`; 0: never. Raises StartError."""
    if not limit_s:
        return
    if not sys.platform.startswith("linux"):
        raise StartError("--watchdog needs Linux", advice="leave it out")
    library, timer = ctypes.CDLL("librt.so.1", use_errno=True), ctypes.c_void_p()
    event = _SignalEvent(number=signal.SIGKILL)
    if library.timer_create(time.CLOCK_MONOTONIC, ctypes.byref(event), ctypes.byref(timer)) != 0:
        raise StartError(f"--watchdog gets no timer: {os.strerror(ctypes.get_errno())}", advice="set it to 0")
    pause_s = limit_s / _RESETS
    seconds, fraction = divmod(pause_s + limit_s + _DUMP_S, 1)
    once = (ctypes.c_long * 4)(0, 0, int(seconds), int(fraction * 1e9))  # a `struct itimerspec` without an interval

    def watch() -> None:
        while True:
            if ask(limit_s) not in (None, STARTING):
                library.timer_settime(timer, 0, once, None)
                faulthandler.dump_traceback_later(pause_s + limit_s, file=2)
            time.sleep(pause_s)

    Thread(target=watch, name="watchdog", daemon=True).start()
