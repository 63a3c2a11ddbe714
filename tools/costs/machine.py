"""A machine on which a cluster does the same in each run, however busy the real machine is.

All processes are greenlets of one thread. Each runs until it would block in epoll, and the clock advances only while
all are blocked. Random numbers have a seed, and the disk has a fixed size and flushes at once.

This module does not import zkv: `Machine.install` must come first, because zkv binds some clocks when it is imported.
"""

import asyncio
import os
import random
import select
import selectors
import shutil
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from math import inf
from types import SimpleNamespace
from typing import Any, Final

from greenlet import getcurrent, greenlet

from tools.costs.counter import BytecodeCounter

_START_NS: Final = 10**15
_WALL_OFFSET_NS: Final = 1_799_000_000 * 10**9
_RUN_NS_MAX: Final = 600 * 10**9
_POLLS_MAX: Final = 100_000  # at one instant
_DISK: Final = SimpleNamespace(total=100 << 30, used=10 << 30, free=90 << 30)
_EPOLL: Final = select.epoll


def replace(owner: object, name: str, value: object) -> None:
    """Replace an attribute for the rest of this process. Raises AttributeError if it no longer exists."""
    getattr(owner, name)
    setattr(owner, name, value)


@dataclass
class _Process:
    role: str
    greenlet: greenlet
    due_ns: float = 0
    files: select.epoll | None = None  # for which it waits


class Machine:
    """Runs processes in turns, and tells the counter which one runs."""

    def __init__(self, counter: BytecodeCounter) -> None:
        self._counter = counter
        self._now_ns = _START_NS
        self._polls = 0
        self._role = ""  # that runs
        self._processes: list[_Process] = []
        self._scheduler = getcurrent()

    def install(self, seed: int) -> None:
        """Replace the clocks, random numbers, disk, threads and epoll of the standard library."""
        for name in ("monotonic", "perf_counter", "clock_gettime"):
            replace(time, name, lambda *_: self._now_ns / 1e9)
            replace(time, f"{name}_ns", lambda *_: self._now_ns)
        replace(time, "time", lambda: (self._now_ns + _WALL_OFFSET_NS) / 1e9)
        replace(time, "time_ns", lambda: self._now_ns + _WALL_OFFSET_NS)
        for name in ("process_time", "thread_time"):
            replace(time, name, lambda: 0.0)
        random.seed(seed)
        # Each role has its own sequence, so a further draw in one does not shift the timers of the others.
        bits = cache(lambda role: random.Random(f"{seed} {role}").getrandbits)
        for owner, name in ((os, "urandom"), (random, "_urandom")):
            replace(owner, name, lambda size: bits(self._role)(8 * size).to_bytes(size))
        for name in ("fsync", "fdatasync", "posix_fallocate"):
            replace(os, name, lambda *_: None)
        replace(shutil, "disk_usage", lambda _: _DISK)
        replace(ThreadPoolExecutor, "submit", _call_at_once)
        replace(threading.Thread, "start", _refuse_thread)
        replace(select, "epoll", type("epoll", (_Epoll,), {"machine": self}))
        replace(selectors.EpollSelector, "_selector_cls", select.epoll)

    def start(self, role: str, run: Callable[[], object]) -> None:
        """Add a process. It begins in `run`."""
        self._processes.append(_Process(role, greenlet(run, self._scheduler)))

    def run(self) -> None:
        """Run the processes until one of them ends. Raises its exception."""
        while self._now_ns < _START_NS + _RUN_NS_MAX:
            is_idle = True
            for process in self._processes:
                if process.due_ns <= self._now_ns or (process.files and select.select([process.files], [], [], 0)[0]):
                    is_idle, self._role = False, process.role
                    self._counter.resume(process.role)
                    process.due_ns, process.files = process.greenlet.switch() or (inf, None)
                    self._counter.pause()
                    if process.greenlet.dead:
                        return
            if is_idle:
                self._now_ns, self._polls = int(min(process.due_ns for process in self._processes)), 0
        raise RuntimeError(f"the loads have not ended after {_RUN_NS_MAX // 10**9} simulated seconds")

    def poll(self, files: select.epoll, timeout_s: float | None) -> list[tuple[int, int]]:
        """In a process: let the others run until a file is ready or the time has passed."""
        self._polls += 1
        if self._polls > _POLLS_MAX:
            raise RuntimeError("a process polls without end while the clock stands still")
        ready = files.poll(0)
        if ready or timeout_s == 0:
            return ready
        due_ns = inf if timeout_s is None or timeout_s < 0 else self._now_ns + round(timeout_s * 1e9)
        loop = asyncio._get_running_loop()  # a thread has only one
        asyncio._set_running_loop(None)
        self._scheduler.switch(due_ns, files)
        asyncio._set_running_loop(loop)
        return files.poll(0)


class _Epoll:
    """An epoll object that blocks only the calling process."""

    machine: Machine

    def __init__(self) -> None:
        self._files = _EPOLL()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._files, name)

    def poll(self, timeout_s: float | None = None, _most: int = -1) -> list[tuple[int, int]]:
        return self.machine.poll(self._files, timeout_s)


def _call_at_once(_: ThreadPoolExecutor, function: Callable[..., object], *arguments: object) -> Future[object]:
    future: Future[object] = Future()
    future.set_result(function(*arguments))
    return future


def _refuse_thread(thread: threading.Thread) -> None:
    raise RuntimeError(f"the thread {thread.name} would make the counts vary: replace it in tools/costs")
