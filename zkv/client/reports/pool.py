"""Shares the memory and threads of a process between the copies of all its apps and tenants.

Half of the memory is granted to copies for their data. Each running statement can use a further share of the other
half. DuckDB enforces the sum as the `memory_limit` of an instance, and spills the rest.
"""

import os
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import contextmanager, suppress
from threading import Condition, Semaphore
from typing import Final

from zkv.client import guards
from zkv.client.reports import limits
from zkv.client.reports.copies import Copy
from zkv.client.reports.deadlines import Deadline
from zkv.client.reports.instances import Instance, duckdb
from zkv.client.reports.planners import Planner
from zkv.client.reports.plans import Binder
from zkv.errors import InvalidRequest

MEMORY_VARIABLE: Final = "ZKV_SQL_MEMORY_MB"
_MB: Final = 1024 * 1024
_INSTANCE_BYTES: Final = limits.COPY_BYTES_MIN - _MB  # an instance takes this much beside its data
_IDLE_BYTES: Final = 6 * _MB  # a copy that has spilled needs this much beside its grant
_THREAD_BYTES: Final = 32 * _MB  # each thread of a query needs this much to spill
_ROW_GROUP: Final = 122_880  # DuckDB gives each thread at least so many rows


class Pool:
    """The copies of a process, of which the least recently used is the first. Callers take turns in their order."""

    def __init__(self, memory_bytes: int) -> None:
        self.work_bytes = memory_bytes // 2 // limits.QUERIES_MAX
        self._room = memory_bytes // 2
        cpus = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
        self._threads = max(1, min(cpus, limits.THREADS_MAX, self.work_bytes // _THREAD_BYTES))
        self._idle: dict[Hashable, Copy] = {}
        self._grants: dict[Copy, int] = {}
        self._granted = 0
        self._with_threads: Copy | None = None
        self._busy: set[Hashable] = set()
        self._waiting: dict[object, Hashable] = {}
        self._changed = Condition()
        self._planners: list[Planner] = []
        self._queries = Semaphore(limits.QUERIES_MAX)

    @contextmanager
    def holding(
        self, key: Hashable | None, create: Callable[[Instance | None], Copy], deadline: Deadline
    ) -> Iterator[Copy]:
        """Return a block that has the copy with this key to itself. Without a key, it is closed after the block.

        `create` can get the emptied instance of a copy that had to make room. That is much faster than a new one.
        """
        own = object() if key is None else key
        copy = self._take(own, deadline)
        try:
            if copy is not None and not copy.instance.can_spill():
                lost, copy = copy, None
                self._forget(lost)
                lost.instance.close()
            if copy is None:
                copy = create(None if key is None else self._spare_instance())
                self._grant(copy, 0)
            yield copy
        finally:
            is_kept = copy is not None and copy.is_sound and key is not None
            with self._changed:
                if copy is not None and is_kept:
                    self._idle[own] = copy
                elif copy is not None:
                    self._forget(copy)
                self._busy.remove(own)
                self._changed.notify_all()
            if copy is not None and not is_kept:
                copy.instance.close()

    @contextmanager
    def working(self, copy: Copy, deadline: Deadline) -> Iterator[None]:
        """Return a block in which the holder of a copy can run statements.

        After the block, the copy's share of the pool's memory is set to its new size, as far as the pool has room.
        """
        with self._turn(deadline), copy.instance.lock:
            self._limit(copy, self.work_bytes)
            try:
                yield
            except duckdb.IOException:
                copy.is_sound = False  # it can have lost a file
                raise
            finally:
                self._settle(copy)

    @contextmanager
    def planning(self, tables: Mapping[str, str], deadline: Deadline) -> Iterator[Binder]:
        """Return a block that checks a query on these empty tables. It takes the turn and the memory of a query."""
        with self._turn(deadline):
            with self._changed:
                kept = self._planners.pop() if self._planners else None
            planner = kept or Planner(self.work_bytes)
            try:
                with planner.having(tables, deadline) as binder:
                    yield binder
            finally:
                self._planners.append(planner)

    def lend_threads(self, copy: Copy, rows: int) -> None:
        """Move the further threads to this copy for a query of so many rows, unless another report uses them."""
        if rows <= _ROW_GROUP or self._with_threads is copy:
            return
        with self._changed:
            if (other := self._with_threads) is not None:
                if other not in self._idle.values():
                    return
                other.instance.set("threads", 1)
            self._with_threads = copy
        copy.instance.set("threads", self._threads)

    @contextmanager
    def _turn(self, deadline: Deadline) -> Iterator[None]:
        deadline.wait(lambda timeout_s: self._queries.acquire(timeout=timeout_s))
        try:
            yield
        finally:
            self._queries.release()

    def _spare_instance(self) -> Instance | None:
        """Empty the least recently used copy, if a further one has no room."""
        with self._changed:
            if not self._idle or self._granted + limits.COPY_BYTES_MIN <= self._room:
                return None
            self._forget(copy := self._idle.pop(next(iter(self._idle))))
        with suppress(duckdb.Error), copy.instance.lock:
            if copy.instance.can_spill():
                copy.clear()
                return copy.instance
        copy.instance.close()
        return None

    def _take(self, key: Hashable, deadline: Deadline) -> Copy | None:
        ticket = object()

        def is_next() -> bool:
            able = (one for one, wanted in self._waiting.items() if wanted not in self._busy)
            return len(self._busy) < limits.OPEN_REPORTS_MAX and next(able, None) is ticket

        with self._changed:
            self._waiting[ticket] = key
            try:
                deadline.wait(lambda timeout_s: self._changed.wait_for(is_next, timeout_s))
                self._busy.add(key)
                return self._idle.pop(key, None)
            finally:
                del self._waiting[ticket]
                self._changed.notify_all()

    def _settle(self, copy: Copy) -> None:
        """Let a copy that is larger than its grant give the memory for its work back."""
        if copy.is_sound and not self._grant(copy, copy.used_bytes()):
            with suppress(duckdb.OutOfMemoryException):  # it has spilled all that it can
                self._limit(copy, _IDLE_BYTES)

    def _limit(self, copy: Copy, further_bytes: int) -> None:
        copy.instance.set("memory_limit", f"{self._grants[copy] - _INSTANCE_BYTES + further_bytes}B")

    def _grant(self, copy: Copy, used_bytes: int) -> bool:
        """Close unused copies until this one has room, and return whether it has. It leaves a quarter to others."""
        needed, evicted = _INSTANCE_BYTES + (used_bytes // _MB + 1) * _MB, []
        if self._grants.get(copy) == needed:
            return True
        with self._changed:
            self._granted -= self._grants.get(copy, 0)
            wanted = min(needed, self._room * 3 // 4)
            while self._idle and self._granted + wanted > self._room:
                evicted.append(self._idle.pop(next(iter(self._idle))))
                self._forget(evicted[-1])
            self._grants[copy] = granted = max(_INSTANCE_BYTES, min(wanted, self._room - self._granted))
            self._granted += granted
        for one in evicted:
            one.instance.close()
        return granted == needed

    def _forget(self, copy: Copy) -> None:
        with self._changed:
            self._granted -= self._grants.pop(copy, 0)
            if self._with_threads is copy:
                self._with_threads = None


def _memory_bytes() -> int:
    text = os.environ.get(MEMORY_VARIABLE) or str(limits.MEMORY_BYTES_MAX // _MB)
    if not text.isdecimal() or int(text) * _MB < limits.MEMORY_BYTES_MIN:
        what = f"{MEMORY_VARIABLE} must be a number of at least {limits.MEMORY_BYTES_MIN // _MB}, not {text!r}"
        raise InvalidRequest(what, advice="correct the variable")
    return int(text) * _MB


pool_of_process: Final = guards.PerProcess(lambda: Pool(_memory_bytes()))
