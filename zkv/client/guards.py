"""The list of guards: how a client must not be used, and the error for each case. Both clients use them.

| case | result |
|---|---|
| a forked child uses an inherited client | it gets connections and a client id of its own |
| a forked child uses a future, lock, lease, iterator or transaction of its parent | Forked; nothing is sent |
| a forked child closes an inherited client | no effect on the parent |
| the client is closed | InvalidRequest; nothing is sent |
| an asyncio client is used from another event loop or thread | InvalidRequest; nothing is sent |
| `__del__` waits for a result in the I/O thread of a client | InvalidRequest; nothing is sent |
| `__del__` waits for a result after the `atexit` handlers | InvalidRequest; nothing is sent |
| the I/O thread of a client is blocked | Timeout soon after the deadline |
| `scan` gets the name of a table in place of its first key | InvalidRequest; nothing is sent |
| a client was never closed | ResourceWarning; its connections are closed |
"""

import os
import warnings
import weakref
from collections.abc import Callable
from functools import wraps
from threading import RLock, get_ident
from typing import Any, Final, cast

from zkv.errors import Effect, Forked, InvalidRequest

IO_THREADS: Final[set[int]] = set()  # the identifiers of all I/O threads in this process


class Process:
    """Tells an object whether it is still in the process that created it, or in a forked child.

    Each fork sets `is_forked_child` in the child's copy. The flag is cheaper than a system call for the process id,
    which would take as long as creating a request.

    `connecting` is held while an inherited client connects. Each process has its own lock, so a fork cannot leave it
    held.
    """

    __slots__ = ("connecting", "is_forked_child")

    def __init__(self) -> None:
        self.is_forked_child = False
        self.connecting = RLock()

    def check(self) -> None:
        """Raise Forked in a forked child."""
        if self.is_forked_child:
            raise Forked("this object belongs to the parent process, and cannot be used after a fork")

    def may_leave(self, error: BaseException | None) -> bool:
        """Whether the end of a `with` block may release its lock, lease or job. In a forked child it may not.

        If the block ends with an exception, such as SystemExit, the child keeps that exception. Otherwise this raises
        Forked.
        """
        if error is None:
            self.check()
        return not self.is_forked_child


_process = Process()


def current_process() -> Process:
    """Return the Process of the running process. In each child that is forked later, its flag is set."""
    return _process


def in_this_process[F: Callable[..., Any]](function: F) -> F:
    """Wrap the function so that it raises Forked in a forked child. Objects with state in this process use it."""
    process = _process

    def checked(*args: Any, **kwargs: Any) -> Any:
        process.check()
        return function(*args, **kwargs)

    checked.__wrapped__ = function  # type: ignore[attr-defined]  # `wraps` would slow each transaction
    return cast(F, checked)


class Mutex:
    """A reentrant lock that raises Forked in a forked child, where its holder may be a thread that does not exist."""

    def __init__(self) -> None:
        self.process = _process
        self._lock = RLock()

    def __enter__(self) -> None:
        self.process.check()
        self._lock.acquire()

    def __exit__(self, *error: object) -> None:
        self._lock.release()


class PerProcess[T]:
    """A value that each process creates for itself."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._value, self._process = create(), _process

    def __call__(self) -> T:
        if self._process.is_forked_child:
            self.reset()
        return self._value

    def reset(self) -> None:
        """Replace the value with a new one."""
        self._value, self._process = self._create(), _process


def closed() -> InvalidRequest:
    """Return the InvalidRequest that a call raises after its client was closed."""
    return InvalidRequest("the client is closed", advice="connect again")


def other_loop() -> InvalidRequest:
    """The error of a call from another event loop or thread than that of the asyncio client."""
    what = "an asyncio client works only in the event loop in which it was created"
    return InvalidRequest(what, advice="connect in each event loop, or use `zkv.connect` for many threads")


def waits_in_io_thread(effect: Effect) -> InvalidRequest:
    """The error of a wait that would block the thread that brings the result."""
    what = "this call was made in the I/O thread of a client, probably by a `__del__` method, and cannot wait there"
    return InvalidRequest(what, effect=effect, advice="use `client.ask(...)` in `__del__`, which does not wait")


def program_ends(effect: Effect) -> InvalidRequest:
    """The error of a wait while Python shuts down, when the thread that brings the result has stopped."""
    what = "this call was made while Python shuts down, probably by a `__del__` method"
    return InvalidRequest(what, effect=effect, advice="make the call earlier, or in an `atexit` handler")


def io_thread_began() -> None:
    """Mark the current thread as an I/O thread, in which no caller may wait for a result."""
    IO_THREADS.add(get_ident())


def io_thread_ended() -> None:
    """Remove the current thread from the set of I/O threads, so that calls in it may wait again."""
    IO_THREADS.discard(get_ident())


def is_io_thread() -> bool:
    """Whether the current thread is the I/O thread of any client."""
    return get_ident() in IO_THREADS


def check_may_wait() -> None:
    """Raise InvalidRequest in an I/O thread.

    A blocking call checks this before it submits its request. Otherwise the I/O thread of another client could already
    have sent the request when the error is raised.
    """
    if is_io_thread():
        raise waits_in_io_thread("none")


class Collected:
    """Calls `release` when the owner of this object is garbage-collected, in any thread. Not at the program's end.

    `release` must not refer to the owner. Compiled classes support no weak references, so the owner holds this object.
    A forked child does not call `release` for an object that it has inherited.
    """

    def __init__(self, release: Callable[[], object]) -> None:
        self._finalizer = weakref.finalize(self, _unless_forked, release, _process)
        self._finalizer.atexit = False

    def cancel(self) -> None:
        """Do not call `release`, because the owner has released everything itself."""
        self._finalizer.detach()


class WeakTarget:
    """Gives a weak reference to a method of a compiled class, which supports none itself.

    The object that has the method holds the WeakTarget, so both are freed together.
    """

    def __init__(self, method: Callable[[], object]) -> None:
        self._method: Callable[[], object] | None = method

    def caller(self) -> Callable[[], None]:
        """A function that calls the method as long as its owner exists, and does not keep the owner alive."""
        reference = weakref.ref(self)

        def call() -> None:
            target = reference()
            if target is not None and (method := target._method) is not None:
                method()

        return call

    def cancel(self) -> None:
        """Drop the method. This breaks the reference cycle, so the owner is freed without a garbage collection."""
        self._method = None


def warn_unclosed() -> None:
    """Report that a client was garbage-collected without `close`."""
    warnings.warn("a zkv client was never closed: use `with`, or call `close`", ResourceWarning, stacklevel=2)


def refuses_table_name[F: Callable[..., Any]](scan: F) -> F:
    """Decorate `scan` of a client so that it refuses a lone positional key that is the name of a table.

    `scan("orders")` reads the table "orders" on a snapshot, but on a client it would read the default table from that
    key on. The check uses the client's shard map, and sends no request.
    """

    @wraps(scan)
    def checked(client: Any, /, *args: Any, **kwargs: Any) -> Any:
        if len(args) == 1 and isinstance(name := args[0], str) and not kwargs.keys() & {"table", "end", "prefix"}:
            shard_map = client._io.map_cache.map
            if shard_map is not None and shard_map.table(name) is not None:
                what = f"scan({name!r}) would read the table default from that key on, but a table has this name"
                raise InvalidRequest(what, advice=f"write `table={name!r}` to read it, or else `start={name!r}`")
        return scan(client, *args, **kwargs)

    return cast(F, checked)


def _unless_forked(release: Callable[[], object], process: Process) -> None:
    if process.is_forked_child:
        keep(release)
    else:
        release()


def keep(inherited: object) -> None:
    """Keep a reference for ever to an object that a forked child has inherited, so that it is never freed.

    Closing its sockets in the child could disturb the parent.
    """
    _inherited.append(inherited)


_inherited: Final[list[object]] = []


def _after_fork() -> None:
    global _process
    _process.is_forked_child = True
    _process = Process()
    IO_THREADS.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
