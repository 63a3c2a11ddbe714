"""An object in a process of its own, such as the caller of one store, or a tree of zkv in a comparison."""

import sys
from collections.abc import Callable
from multiprocessing.connection import Connection
from subprocess import Popen
from typing import Any, Concatenate


class Remote[T]:
    """Calls the methods of an object that `Bench.process` creates. Arguments and results are pickled."""

    def __init__(self, process: Popen[str], pipe: Connection) -> None:
        self.process = process
        self._pipe = pipe

    def submit[**P, R](self, method: Callable[Concatenate[T, P], R], *args: P.args, **kw: P.kwargs) -> Callable[[], R]:
        """Begin a call, and return a function that waits for its result. Use that before the next call."""
        self._pipe.send((method, args, kw))
        return self._receive

    def call[**P, R](self, method: Callable[Concatenate[T, P], R], *args: P.args, **kw: P.kwargs) -> R:
        """Return the result of a call."""
        return self.submit(method, *args, **kw)()

    def _receive(self) -> Any:
        try:
            return self._pipe.recv()
        except EOFError, ConnectionError:
            raise ChildProcessError(f"process {self.process.pid} has ended; its error is printed above") from None


def serve(bench: object) -> None:
    """Create the object, and run its calls until the other process closes the pipe."""
    pipe = Connection(int(sys.argv[1]))
    create, arguments = pipe.recv()
    target = create(bench, *arguments)
    while True:
        try:
            method, args, kw = pipe.recv()
        except EOFError, ConnectionError:
            return
        pipe.send(method(target, *args, **kw))
