"""A process of a benchmark that reads lines of JSON from stdin, answers on stdout, and ends at the end of stdin."""

import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, Self, TypeVar

import msgspec

from zkv.errors import Unavailable

_T = TypeVar("_T")
_END_S: Final = 30.0


class Worker:
    """Starts `python -m MODULE ARGUMENT`, and exchanges lines of JSON with it."""

    def __init__(self, module: str, argument: object = None, environment: Mapping[str, str] | None = None) -> None:
        self._module = module
        command = [sys.executable, "-m", module, msgspec.json.encode(argument).decode()]
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environment)

    def send(self, message: object) -> None:
        """Send a line. If the process has ended, `receive` reports that."""
        assert self._process.stdin is not None
        with suppress(BrokenPipeError):
            self._process.stdin.write(msgspec.json.encode(message) + b"\n")
            self._process.stdin.flush()

    def receive(self, kind: type[_T]) -> _T:
        """Wait for the next line, and decode its JSON as `kind`. Raises Unavailable if the process has ended."""
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            raise Unavailable(f"the process {self._module} exited without a result")
        return msgspec.json.decode(line, type=kind)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self._process.communicate(timeout=_END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.communicate()


def answer(message: object) -> None:
    """Send a line to the parent process."""
    sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
    sys.stdout.buffer.flush()
