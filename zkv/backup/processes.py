"""Lets several processes of this host share the tasks of one backup or restore.

Tasks and results are pickled, and travel over a pair of sockets. So no key appears in a command line. A process ends as
soon as its stdin is closed, which also happens if its parent is killed.
"""

import errno
import os
import subprocess
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from multiprocessing.connection import Connection, Pipe, wait
from pathlib import Path
from typing import Any, Final

from zkv.backup.interruptions import check_interruption
from zkv.core.protocol.connection_string import Credentials
from zkv.errors import ZkvError
from zkv.net.keys import PROCESS_KEYS, Keys

_DEFAULT_MAX: Final = 4
_CHECK_S: Final = 0.1

type Task[State, Result] = Callable[[State], Result]


def default_processes() -> int:
    """Return how many processes share a large backup or restore, if the user has not chosen."""
    return min(os.process_cpu_count() or 1, _DEFAULT_MAX)


class Processes[State]:
    """Running processes, each of which passes its own state to the tasks that it gets."""

    def __init__(self, children: dict[Connection, subprocess.Popen[bytes]]) -> None:
        self._children = children

    def results[Result](self, next_task: Callable[[int], Task[State, Result] | None]) -> Iterator[Result]:
        """Give each idle process a task, and yield the results as they arrive, until there is no more task.

        `next_task` gets the number of idle processes, and is asked again after each result. The ZkvError or OSError of
        a task is raised here, and the processes must then be ended.
        """
        idle, busy = deque(self._children), list[Connection]()
        while True:
            while idle and (task := next_task(len(idle))) is not None:
                busy.append(idle.popleft())
                self.send(busy[-1], task)
            if not busy:
                return
            check_interruption()
            for connection in [one for one in busy if one in wait(busy, _CHECK_S)][:1]:
                busy.remove(connection)
                idle.append(connection)
                yield self.receive(connection)

    def send(self, connection: Connection, message: object) -> None:
        """Send a message to one process. If that process has ended, `receive` says so."""
        with suppress(ConnectionError):
            connection.send(message)

    def receive(self, connection: Connection) -> Any:
        """Return the next result of one process, or raise its error."""
        try:
            result = connection.recv()
        except EOFError, OSError:
            child = self._children[connection]
            what = f"the process {child.pid}, which shared the work, has ended with code {child.wait()}"
            raise OSError(errno.ECHILD, what) from None
        if isinstance(result, ZkvError | OSError):
            raise result
        return result


@contextmanager
def started[State](count: int, setup: Callable[[], AbstractContextManager[State]]) -> Iterator[Processes[State]]:
    """Run `count` processes during the block. Each gets its state from `setup`. Raises ZkvError or OSError."""
    with ExitStack() as stack:
        children = dict([stack.enter_context(_child()) for _ in range(count)])
        processes = Processes[State](children)
        for connection in children:
            processes.send(connection, partial(_with_keys, PROCESS_KEYS.current, PROCESS_KEYS.credentials, setup))
        for connection in children:
            while not connection.poll(_CHECK_S):
                check_interruption()
            processes.receive(connection)
        yield processes


def _with_keys[T](keys: Keys | None, credentials: Credentials | None, setup: Callable[[], T]) -> T:
    """Let the clients of a process connect as those of its parent do."""
    PROCESS_KEYS.current, PROCESS_KEYS.credentials = keys, credentials
    return setup()


@contextmanager
def _child() -> Iterator[tuple[Connection, subprocess.Popen[bytes]]]:
    own, other = Pipe()
    with own:
        with other:
            child = subprocess.Popen(
                [sys.executable, "-P", "-c", f"from {__name__} import serve; serve({other.fileno()})"],
                env=os.environ | {"PYTHONPATH": os.pathsep.join([str(Path(one).absolute()) for one in sys.path])},
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                pass_fds=[other.fileno()],
                process_group=0,  # only the parent handles Ctrl-C
            )
        with child:
            try:
                yield own, child
            finally:
                child.kill()


def serve(descriptor: int) -> None:
    """Run the tasks of the parent, in a process that `started` has started."""
    threading.Thread(target=_end_with_parent, daemon=True).start()
    connection = Connection(descriptor)
    with suppress(EOFError, ConnectionError), ExitStack() as stack:
        try:
            state = stack.enter_context(connection.recv()())
            connection.send(None)
            while True:
                connection.send(connection.recv()(state))
        except (ZkvError, OSError) as error:
            connection.send(error)


def _end_with_parent() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)
