"""SIGHUP reloads the log level and the certificate. A thread reads the files, so the event loop never waits for one."""

import logging
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Final, Protocol

from zkv.errors import StartError
from zkv.server.logs import LogLevel, set_level

REFRESH_S = 1.0  # between two looks at the files of the certificate

log: Final = logging.getLogger("zkv.reload")
log.setLevel(logging.INFO)  # an operator sees the outcome at each level of the process


class Renewable(Protocol):
    """A TLS certificate that can be read again from its files."""

    def refresh(self) -> None:
        """Load the certificate again if its files have changed."""

    def reload(self) -> bool:
        """Load the certificate from its files now. Return False, and keep the old one, if they cannot be used."""


@contextmanager
def reloading(read_level: Callable[[], LogLevel], certificate: Renewable | None = None) -> Iterator[None]:
    """While the block runs, reload the log level and the certificate on SIGHUP.

    The certificate is also reloaded when its files change. If `read_level` raises StartError, the level stays.
    """
    requests: SimpleQueue[bool] = SimpleQueue()  # its `put` is safe in a signal handler. False: end
    Thread(target=_serve, args=(requests, read_level, certificate), name="reloads", daemon=True).start()
    previous = signal.signal(signal.SIGHUP, lambda number, frame: requests.put(True))
    try:
        yield
    finally:
        signal.signal(signal.SIGHUP, previous)
        requests.put(False)


def _serve(requests: SimpleQueue[bool], read_level: Callable[[], LogLevel], certificate: Renewable | None) -> None:
    while True:
        try:
            if not requests.get(timeout=None if certificate is None else REFRESH_S):
                return
        except Empty:
            assert certificate is not None
            certificate.refresh()
        else:
            _reload(read_level, certificate)


def _reload(read_level: Callable[[], LogLevel], certificate: Renewable | None) -> None:
    try:
        level = read_level()
    except StartError as error:
        log.warning("SIGHUP: the log level stays: %s", error.what)
    else:
        set_level(level)
        log.info("SIGHUP: the log level is %s", level)
    if certificate is not None:
        log.info("SIGHUP: the certificate %s", "is reloaded" if certificate.reload() else "stays")
