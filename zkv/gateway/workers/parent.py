"""Starts the workers of a gateway. Each listens with SO_REUSEPORT, so Linux spreads new connections over them."""

import errno
import socket
import sys
from collections.abc import Iterable
from contextlib import ExitStack
from tempfile import TemporaryDirectory

from zkv.errors import StartError
from zkv.gateway.service import Listener
from zkv.net.listen_errors import listen_error
from zkv.server.process_group import ProcessGroup


def worker_name(gateway: str, number: int) -> str:
    """Return the name of a worker in logs and reports. The first has that of its gateway."""
    return gateway if number == 1 else f"{gateway[-197:]}.{number}"


def run_workers(total: int, addresses: Iterable[Listener]) -> int:
    """Run the workers until they are stopped, and return the exit status. Raises StartError."""
    if not sys.platform.startswith("linux"):
        raise StartError("only Linux spreads connections over workers", advice="leave --workers out")
    with ExitStack() as stack:
        for address in addresses:
            try:
                _reserve(address, stack)
            except OSError as error:
                raise listen_error(str(address), error) from error
        directory = stack.enter_context(TemporaryDirectory(prefix="zkv-"))
        names = [worker_name("gateway", at + 1) for at in range(total)]
        return ProcessGroup(names, is_one_server=True, directory=directory).run()


def _reserve(address: Listener, stack: ExitStack) -> None:
    """Raise OSError if another gateway has the address, because the workers of both would share its connections.

    Workers listen only once their cluster answers. So the parent also holds a name in Linux's abstract namespace.
    """
    host = None if address.host == "*" else address.host.strip("[]")
    found = socket.getaddrinfo(host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    for family, *_, place in set(found):
        stack.enter_context(socket.socket(socket.AF_UNIX)).bind(f"\0zkv-gateway {place[0]} {address.port}")
        try:
            socket.create_server(place, family=family).close()
        except OSError as error:
            if error.errno == errno.EADDRINUSE:  # the workers decide about other errors
                raise
