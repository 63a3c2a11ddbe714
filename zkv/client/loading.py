"""A client for loads that would have to begin again after one refused write."""

from collections.abc import Callable

from zkv.client.arguments import deadline_after
from zkv.client.client import Client
from zkv.client.io.io_thread import IoThread
from zkv.client.io.socket_loop import open_sockets


class LoadingClient(Client):
    """A client whose writes wait for a full disk to free space, within their timeout, unless `is_interrupted()`."""

    def __init__(self, address: str, timeout_s: float, is_interrupted: Callable[[], bool]) -> None:
        self._timeout_ms = deadline_after(timeout_s, 0)
        sockets = open_sockets((address,), direct=True, keys=None)
        sockets.router.wait_for_space(is_interrupted)
        self._use(IoThread(sockets))
        self._documents = None
