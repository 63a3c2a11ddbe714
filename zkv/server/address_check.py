"""Finds for `--check` the addresses that a process could not listen on, even after its running instance has ended."""

import errno
import socket
from collections import Counter
from collections.abc import Iterable
from ipaddress import ip_address

from zkv.errors import StartError
from zkv.net.listen_errors import listen_error


def check_addresses(addresses: Iterable[str]) -> None:
    """Raise StartError for an address that is given twice, is not of this host, or has a port that needs a privilege.

    Each is a valid HOST:PORT, or "" for an option that is not set.
    """
    for address, count in Counter(filter(None, addresses)).items():
        if count > 1:
            raise StartError(f"{count} settings have the address {address}", advice="give each its own port")
        _try_binding(address)


def _try_binding(address: str) -> None:
    """Bind without listening, which does not keep another process from the port. A port in use is no fault."""
    host, _, port = address.rpartition(":")
    try:
        ip = ip_address("0.0.0.0" if host == "*" else host.strip("[]"))
    except ValueError:
        return  # a name can have several addresses, of which one is enough
    try:
        with socket.socket(socket.AF_INET if ip.version == 4 else socket.AF_INET6) as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            trial.bind((str(ip), int(port)))
    except OSError as error:
        if error.errno in (errno.EACCES, errno.EADDRNOTAVAIL):
            raise listen_error(address, error) from error
