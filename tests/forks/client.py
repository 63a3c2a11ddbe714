"""Starts processes by a fork server, and controls them as `subprocess.Popen` does."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from threading import Lock
from typing import BinaryIO

from zkv.net.own_descriptors import kept_from_forks

_PROGRAM = Path(__file__).with_name("server.py")
_POLL_S = 0.005


class ForkServer:
    """A process that has run the code `imports`. It ends at `close`, or with the process that has started it."""

    def __init__(self, imports: str, directory: Path) -> None:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._requests = kept_from_forks(ours)
        with theirs:  # it has its own process group, so that it still reports exit statuses after Ctrl-C
            self._process = subprocess.Popen(
                [sys.executable, _PROGRAM, imports],
                stdin=theirs,
                stdout=subprocess.DEVNULL,
                cwd=directory,
                process_group=0,
            )

    def start(self, command: list[str], output: BinaryIO, environment: Mapping[str, str], group: int) -> Forked:
        """Fork a child for `python -m zkv ...`. It has joined the process group when this returns."""
        request = {"command": command, "environment": dict(environment), "directory": os.getcwd(), "group": group}
        return Forked(self, command, self.ask(request, output.fileno()))

    def ask(self, request: dict[str, object], *descriptors: int) -> int | None:
        reading, writing = os.pipe()
        with open(reading, "rb", buffering=0) as replies:
            with open(writing, "wb", buffering=0):
                socket.send_fds(self._requests, [json.dumps(request).encode()], [writing, *descriptors])
            if not (reply := replies.read(100)):
                raise ChildProcessError("the fork server gave no reply: see the captured stderr, or the child's log")
        return json.loads(reply)

    def close(self) -> None:
        self._requests.close()
        self._process.wait()


class Forked:
    """A child of a fork server. The server reaps it only for `poll`, so no other process can get its id earlier."""

    def __init__(self, server: ForkServer, command: list[str], pid: int) -> None:
        self.args, self.pid = command, pid
        self.returncode: int | None = None
        self._server = server
        self._polling = Lock()

    def poll(self) -> int | None:
        with self._polling:
            if self.returncode is None:
                self.returncode = self._server.ask({"poll": self.pid})
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        began_s = time.monotonic()
        while (status := self.poll()) is None:
            if timeout is not None and time.monotonic() > began_s + timeout:
                raise subprocess.TimeoutExpired(self.args, timeout)
            time.sleep(_POLL_S)
        return status

    def terminate(self) -> None:
        self._send(signal.SIGTERM)

    def kill(self) -> None:
        self._send(signal.SIGKILL)

    def _send(self, number: int) -> None:
        with self._polling:
            if self.returncode is None:
                os.kill(self.pid, number)
