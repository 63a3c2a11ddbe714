"""Reads a pipe or terminal without stalling a client that runs in the same thread."""

import io
import os
from collections.abc import Callable
from typing import BinaryIO, cast

from zkv.client.callback_client import CallbackClient


class InputStopped(Exception):
    """Raised to stop reading an input before its end, as after Ctrl-C or a failure of the cluster."""


class PolledInput(io.RawIOBase):
    """An input stream that lets the client send, retry and receive while it waits for data.

    `on_pause` is called when a read has to wait. If `stops` returns True during the wait, the read raises InputStopped.
    """

    def __init__(
        self, source: BinaryIO, client: CallbackClient, on_pause: Callable[[], None], stops: Callable[[], bool]
    ) -> None:
        self._source = source
        self._client = client
        self._on_pause = on_pause
        self._stops = stops

    def readable(self) -> bool:
        """Return True: the stream can be read."""
        return True

    def readinto(self, buffer: bytearray | memoryview) -> int:  # type: ignore[override]  # wider in typeshed
        """Run the client until the source is readable, then fill `buffer` with what is there and return its length."""
        if not self._client.turn_until_readable(self._source, most_ms=0):
            self._on_pause()
            while not self._client.turn_until_readable(self._source):
                if self._stops():
                    raise InputStopped
        return os.readv(self._source.fileno(), [buffer])


def polled(
    source: BinaryIO, client: CallbackClient, on_pause: Callable[[], None], stops: Callable[[], bool]
) -> BinaryIO:
    """Wrap the source in a buffered PolledInput, so that the client keeps running while a read waits.

    A source that cannot be polled, such as a regular file, is returned unchanged.
    """
    try:
        client.turn_until_readable(source, most_ms=0)
    except OSError:  # it has no descriptor, or none that can be polled
        return source
    return cast(BinaryIO, io.BufferedReader(PolledInput(source, client, on_pause, stops), io.DEFAULT_BUFFER_SIZE * 8))
