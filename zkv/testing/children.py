"""Keeps the children of `multiprocessing` in the cluster of the running test.

The environment cannot do that: the child of a fork server gets that of the server, and a pool outlasts its test. So the
test's process writes its variables to a file before it sends a message, and a child reads the file after it has
received one. Each child loads this module, so it imports no client.
"""

import json
import multiprocessing
import os
import shutil
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection
from pathlib import Path
from threading import Lock
from typing import Any, Final

from zkv.client.io import allowed_addresses

SETTINGS: Final = ("ZKV_ADDRESS", "ZKV_KEYS", "ZKV_USER")
VARIABLES: Final = (*SETTINGS, allowed_addresses.VARIABLE)

Variables = dict[str, str | None]


def present_variables() -> Variables:
    """Return the variables that choose the cluster of this process."""
    return {name: os.environ.get(name) for name in VARIABLES}


def set_variables(values: Variables) -> None:
    """Set these variables of the environment, and remove those with None."""
    for name, value in values.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value


class Children:
    """The file of one run of pytest, as the test's process or a child sees it. `generation` rises with each reconnect.

    While no test has a cluster, a child has the variables with which it began. So one that began in a test's cluster
    never reaches the real one.
    """

    def __init__(self, path: Path, writer: int, content: str) -> None:
        self.generation = 0
        self._path, self._writer, self._content = path, writer, content
        self._own: Variables | None = None
        self._writing = Lock()
        self._undo = self._install()

    @classmethod
    def begin(cls) -> "Children":
        """Cover the children that this process starts from now on, until `end`."""
        return cls(Path(tempfile.mkdtemp(prefix="zkv-test-"), "variables"), os.getpid(), "null")

    def end(self) -> None:
        """Undo `begin`."""
        self._undo()
        shutil.rmtree(self._path.parent, ignore_errors=True)

    def __reduce__(self) -> tuple[Callable[..., "Children"], tuple[object, ...]]:
        self._write()
        return _in_new_child, (self._path, self._writer, self._content, present_variables())

    def _install(self) -> Callable[[], None]:
        """`multiprocessing` has no hooks. All queues and pipes use these methods, and a child gets `_config`."""
        connection: Any = Connection
        send, receive = connection._send_bytes, connection._recv_bytes
        config = vars(multiprocessing.current_process())["_config"]

        def send_after_writing(*args: Any) -> None:
            self._write()
            send(*args)

        def receive_and_read(*args: Any) -> Any:
            message = receive(*args)
            self._read()
            return message

        def undo() -> None:
            connection._send_bytes, connection._recv_bytes = send, receive
            config.pop(__name__, None)

        connection._send_bytes, connection._recv_bytes, config[__name__] = send_after_writing, receive_and_read, self
        return undo

    def _write(self) -> None:
        if os.getpid() != self._writer:
            return
        with self._writing:
            of_test = [self.generation, present_variables()] if allowed_addresses.are_restricted() else None
            content = json.dumps(of_test)
            if content != self._content:
                (new := self._path.with_suffix(".new")).write_text(content)
                new.replace(self._path)
                self._content = content

    def _read(self) -> None:
        content = self._content
        if os.getpid() != self._writer:
            with suppress(FileNotFoundError):  # before the first test with a cluster, and after the run
                content = self._path.read_text()
            if content != self._content:
                self._content, self._own = content, self._own or present_variables()
                _switch(self._own if (of_test := json.loads(content)) is None else of_test[1])


def _in_new_child(path: Path, writer: int, content: str, variables: Variables) -> Children:
    if variables != present_variables():
        _switch(variables)
    return Children(path, writer, content)


def _switch(variables: Variables) -> None:
    set_variables(variables)
    if "zkv.client.io.socket_loop" in sys.modules:  # otherwise there is no client
        from zkv.testing.isolation import follow_variables

        follow_variables()
