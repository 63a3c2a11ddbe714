"""Escapes control characters in output, so that stored data cannot control a terminal.

A pipe or a file gets all bytes unchanged.
"""

import codecs
import io
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, TextIO

from zkv.core.control_characters import escaped

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer


class _Escaping(io.RawIOBase):
    """Escapes the bytes written to it and passes them to a terminal. One character can arrive in two writes."""

    def __init__(self, terminal: TextIO) -> None:
        self._terminal = terminal
        self._decoder = codecs.getincrementaldecoder(terminal.encoding)("surrogateescape")

    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._terminal.fileno()

    def write(self, data: "ReadableBuffer", /) -> int:
        self._show(self._decoder.decode(bytes(data)))
        return memoryview(data).nbytes

    def close(self) -> None:
        """Write any incomplete character. The terminal itself stays open."""
        super().close()
        self._show(self._decoder.decode(b"", final=True))

    def _show(self, text: str) -> None:
        if text:
            self._terminal.write(escaped(text))
            self._terminal.flush()


class _Output(io.TextIOWrapper):
    def __init__(self, terminal: TextIO) -> None:
        buffer = io.BufferedWriter(_Escaping(terminal))
        super().__init__(buffer, terminal.encoding, terminal.errors, line_buffering=True)
        self.terminal = terminal


@contextmanager
def escaping_output() -> Iterator[None]:
    """If stdout is a terminal, escape all text and bytes that are written to `sys.stdout` meanwhile."""
    terminal = sys.stdout
    if terminal is None or not terminal.isatty():
        yield
        return
    with _Output(terminal) as output:
        sys.stdout = output
        try:
            yield
        finally:
            sys.stdout = terminal


def unescaped_output() -> TextIO:
    """Return stdout without the escaping, for zkv's own colours."""
    sys.stdout.flush()
    return sys.stdout.terminal if isinstance(sys.stdout, _Output) else sys.stdout
