"""Bounds the time and memory of operations on documents. All evaluation reports to the current `Meter`.

Time: any loop whose length a client controls calls `tick`, or iterates over `each`. When the operation has used up its
time slice, the tick pauses it. Its runner then serves other clients, and either continues the operation or ends it with
a ZkvError. So other operations can run at every tick.

Memory: an evaluation, such as one expression on one document, calls `grow` before it allocates. Frees are not seen, so
the count is an upper bound, which `scalars.sizes` lowers to what is still in use. Memory that outlives an evaluation
needs a `Hold`. "Counts for the process" means that bytes are charged to the memory budget in `zkv.budget`.
"""

import heapq
from collections.abc import Callable, Collection, Iterable, Iterator
from concurrent.futures import Executor
from contextvars import ContextVar
from itertools import chain, islice
from math import inf
from typing import Any, Final

from zkv.budget import PROCESS
from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError

_LOOP_ITEMS: Final = 64  # between two ticks
_SORT_ITEMS: Final = 2_048  # between two ticks
_GRAIN_BYTES: Final = 64 * 1024  # the count of the process follows that of an evaluation in such steps


class NotBrief(Exception):
    """Raised when a computation that must not pause has used up its time slice. See `Meter.is_brief`."""


class Meter:
    """Counts the work and the memory of one operation. `CURRENT` has the meter of the running one.

    This base class never pauses, which suits a caller with a thread of its own. Runners on an event loop override
    `pause`. The time slice is over when `clock` passes `end_s`, or when `steps` falls below 0. `used` is limited by
    EXPRESSION_BYTES_MAX, and `_hold` charges it to the process in coarse steps.
    """

    clock: Callable[[], float] = float
    end_s = inf  # of the slice
    steps: float = inf  # that are left of the slice
    is_brief = False  # other callers wait for the computation: `pause` raises NotBrief
    has_time_limit = False  # the runner can end a request of the operation early
    writes_for_others = False  # other callers need the outcome of the present request
    has_reservation = False  # a commit of another caller would wait for the keys of the present attempt
    can_block = False  # the operation has its own thread, which `block` stops
    has_asked_model = False  # users' code has decided what a filter or sort sees of a document
    has_model_values = False  # a model gave a filter or sort a value other than a missing field's constant default
    is_evaluating = False
    used = 0  # bytes, by the evaluation in progress
    grown = 0  # bytes that the operation has added to the count of the process
    vertices: list[int] | None = None  # a list of one number: the vertices of all shapes in the operation's filters
    _covered = _GRAIN_BYTES  # up to this, `used` needs no check
    _hold: "Hold | None" = None

    def pause(self) -> None:
        """Let other operations run, and begin a new time slice. Raises ZkvError if the operation must end.

        This base class does nothing.
        """

    def wake(self) -> None:
        """Let the operation continue if it waits in the step UNTIL_WOKEN. This base class does nothing."""

    def block(self, most_s: float) -> bool:
        """With `can_block`, stop the thread until `wake`, which may have come earlier. False: the time has passed."""
        return False

    def run_in_own_thread[T](self, function: Callable[[], T]) -> T:
        """Let the operation's thread call a function for another operation, within `block`, and return its result.

        Raises Conflict if that thread is elsewhere or takes long. This base class calls the function directly.
        """
        return function()

    def must_end(self) -> bool:
        """Whether the runner would refuse the next request of the operation, for example because of its time limit."""
        return False

    def run_long[T](self, function: Callable[[], T]) -> T:
        """Call a pure function that takes a bounded but long time and cannot tick, and return its result.

        This base class calls it directly. A runner on an event loop lets other operations run meanwhile.
        """
        return function()

    def run_in[T](self, executor: Executor, function: Callable[[], T]) -> T:
        """Let the executor call a function that blocks, as on a disk, and return the function's result.

        This base class only waits. A runner on an event loop lets other operations run meanwhile. If the operation must
        end, it raises ZkvError, and a call that has begun goes on.
        """
        return executor.submit(function).result()

    def grow(self, size: int) -> None:
        """Add `size` to the memory of the running evaluation, and charge it to the process in coarse steps.

        Raises DocumentError above EXPRESSION_BYTES_MAX, or if the memory budget of the process is used up.
        """
        self.used += size
        if self.used > self._covered:
            if self.used > limits.EXPRESSION_BYTES_MAX:
                what = f"the expression would use too much memory: more than {limits.EXPRESSION_BYTES_MAX} bytes"
                raise DocumentError(what, Code.ExceededMemoryLimit)
            self._hold = self._hold or Hold()
            self._hold.add(self.used + _GRAIN_BYTES - self._hold.size)
            self._covered = self._hold.size

    def shrink_to(self, used: int) -> None:
        """Lower the evaluation's memory count to `used` bytes, and give the surplus back to the process's budget."""
        self.used = used
        if self._hold is not None and used + _GRAIN_BYTES < self._covered:
            self._covered = used + _GRAIN_BYTES
            self._hold.add((self._covered if used else 0) - self._hold.size)


CURRENT: Final[ContextVar[Meter]] = ContextVar("meter", default=Meter())  # noqa: B039  # for code without a runner


class Hold:
    """Charges bytes to the memory budget of the process, and gives them back when this object is deleted.

    Keep a Hold next to the values that use the memory, so that both are freed together.
    """

    __slots__ = ("size",)
    process: Final = PROCESS  # not a global, which is gone when the last objects are deleted at exit

    def __init__(self, size: int = 0) -> None:
        self.size = 0
        if size:
            self.add(size)

    def add(self, size: int) -> None:
        """Charge `size` more bytes, or release some if it is negative. Raises DocumentError above the budget."""
        if size > 0:
            meter = CURRENT.get()
            meter.grown += size
            if size > self.process.left(is_small=meter.grown <= limits.SMALL_OPERATION_BYTES):
                what = "the query and the other work of this process would use too much memory"
                raise DocumentError(f"{what}; keep less in the query, or repeat it later", Code.ExceededMemoryLimit)
        self.size += size
        self.process.size += size

    def __del__(self) -> None:
        self.process.size -= self.size


def held_bytes() -> int:
    """Return how many bytes are currently charged to the memory budget of the process."""
    return Hold.process.size


def can_pause() -> bool:
    """Return whether a tick can let other operations run."""
    return CURRENT.get().end_s < inf


def tick() -> None:
    """Count a step of work, and if the time slice is over, pause so that other operations can run.

    The pause raises ZkvError if the operation must end, and NotBrief in a computation that must not pause.
    """
    meter = CURRENT.get()
    meter.steps -= 1
    if meter.steps < 0 or meter.clock() > meter.end_s:
        meter.pause()


def grow(size: int) -> None:
    """Count bytes that the evaluation is about to allocate. Raises DocumentError if they exceed a memory limit."""
    CURRENT.get().grow(size)


def each[T](items: Collection[T]) -> Iterable[T]:
    """Return the items for a single loop that ticks at its start, and again after every 64 items."""
    if len(items) > _LOOP_ITEMS:
        return chain.from_iterable(_parts(iter(items), _LOOP_ITEMS))
    tick()
    return items


def _parts[T](items: Iterator[T], size: int) -> Iterator[list[T]]:
    while part := list(islice(items, size)):
        tick()
        yield part


def ticking[T](function: Callable[[Any], T]) -> Callable[[Any], T]:
    """Return the function with a tick before each call."""

    def call(value: Any) -> T:
        tick()
        return function(value)

    return call


def ordered[T](items: Collection[T], key: Callable[[T], Any] | None = None, *, reverse: bool = False) -> list[T]:
    """Return the items as a stably sorted list, like `sorted`, but tick meanwhile so that a long sort can pause."""
    values = list(items)
    keys: list[Any] = values if key is None else list(map(key, each(values)))
    key_at = keys.__getitem__
    if len(values) <= _SORT_ITEMS:
        return [values[place] for place in sorted(range(len(keys)), key=key_at, reverse=reverse)]
    runs = [sorted(part, key=key_at, reverse=reverse) for part in _parts(iter(range(len(keys))), _SORT_ITEMS)]
    merged = heapq.merge(*runs, key=key_at, reverse=reverse)
    return [values[place] for part in _parts(iter(merged), _LOOP_ITEMS) for place in part]
