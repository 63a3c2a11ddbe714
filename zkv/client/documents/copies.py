"""The pool of this process for copies of collections: its setting, its lock, and the thread that frees idle copies."""

import os
import time
from threading import RLock, Thread
from typing import Final

from zkv.client import guards
from zkv.documents.store.copies.pool import SWEEP_S, Copies, Pool
from zkv.errors import InvalidRequest

MEMORY_VARIABLE: Final = "ZKV_COPIES_MIB"
_DEFAULT_BYTES: Final = 128 * 1024 * 1024
_REFRESH_S_MAX: Final = 1.0  # after this time, a call asks the nodes instead


class _SweptPool:
    """A pool with a thread that runs while it has copies."""

    def __init__(self) -> None:
        self._lock = RLock()
        self._is_sweeping = False
        self.pool = Pool(memory_bytes(_DEFAULT_BYTES), self._lock, self._begin_sweeps)

    def _begin_sweeps(self) -> None:
        with self._lock:
            if not self._is_sweeping:
                try:
                    Thread(target=self._sweep, name="zkv-copies", daemon=True).start()
                except RuntimeError:  # the program is ending, or cannot have another thread; the next copy tries again
                    return
                self._is_sweeping = True

    def _sweep(self) -> None:
        is_needed = True
        while is_needed:
            time.sleep(SWEEP_S)
            with self._lock:
                is_needed = self._is_sweeping = self.pool.sweep()


def memory_bytes(default: int) -> int:
    """Return the memory that the setting gives to all copies of this process. Raises InvalidRequest."""
    if not (text := os.environ.get(MEMORY_VARIABLE)):
        return default
    if not text.isdecimal():
        what = f"{MEMORY_VARIABLE} must be a whole number of MiB, or 0 for no copies, not {text!r}"
        raise InvalidRequest(what, advice="correct the variable")
    return int(text) * 1024 * 1024


_pools: list[guards.PerProcess[_SweptPool]] = []  # the first use reads the variable, which a program can set late


def pool_of_process() -> Pool:
    """Return the pool that all clients of this process share. Raises InvalidRequest for an invalid setting."""
    if not _pools:
        _pools.append(guards.PerProcess(_SweptPool))
    return _pools[0]().pool


def new_copies(timeout_s: float) -> Copies:
    """Return the copies of a new client that has this timeout."""
    return Copies(pool_of_process(), object(), min(timeout_s, _REFRESH_S_MAX))
