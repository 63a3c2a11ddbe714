"""Outputs that take nothing until a test lets them."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from threading import Event

WITHIN_S = 30.0


class StalledOutput:
    """`write` sets `is_waiting`, and returns once `flows` is set."""

    def __init__(self) -> None:
        self.is_waiting, self.flows = Event(), Event()
        self.written = b""

    def write(self, lines: bytes) -> None:
        self.is_waiting.set()
        assert self.flows.wait(WITHIN_S)
        self.written += lines


@contextmanager
def full_pipe() -> Iterator[tuple[int, int]]:
    """The reading and the writing end of a pipe that is full of line ends."""
    reader, writer = os.pipe()
    try:
        os.set_blocking(writer, False)
        for size in (4096, 1):
            with suppress(BlockingIOError):
                while True:
                    os.write(writer, b"\n" * size)
        os.set_blocking(writer, True)
        yield reader, writer
    finally:
        os.close(reader)
        os.close(writer)
