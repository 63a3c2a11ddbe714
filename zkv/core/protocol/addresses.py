"""Validation of addresses, HOST:PORT, for command lines, registrations and new coordinators.

The shard map gives an address to all processes and keeps it over restarts. An invalid address is therefore refused
before it enters the map.
"""

import re
from ipaddress import AddressValueError, IPv4Address, IPv6Address
from typing import Final

PORT_MAX: Final = 65_535
_PORT: Final = re.compile(r"[0-9]{1,5}")
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.\-]{0,252}")  # of a host, or of a network interface to listen on
_WILDCARDS: Final = ("*", "0.0.0.0", "[::]")


def invalid_listen_address(address: str) -> str | None:
    """Return why no process can listen on the address, as the end of a sentence, or None if it is valid."""
    host, colon, port = address.rpartition(":")
    if not (host and colon):
        return "is not HOST:PORT"
    if not (_PORT.fullmatch(port) and 1 <= int(port) <= PORT_MAX):
        return f"has no port from 1 to {PORT_MAX}"
    if host not in _WILDCARDS and not _is_host(host):
        return "has no host: that is a name, an IPv4 address, or an IPv6 address in brackets"
    return None


def invalid_advertise_address(address: str) -> str | None:
    """Return why no process can connect to the address, as the end of a sentence, or None if it is valid."""
    if is_wildcard(address):
        return "is a wildcard address: give one that other hosts can reach"
    return invalid_listen_address(address)


def is_wildcard(address: str) -> bool:
    """Return whether the address stands for all addresses of its host."""
    return address.rpartition(":")[0] in _WILDCARDS


def is_numeric_name(host: str) -> bool:
    """Return whether the host is a name of digits only, such as the id of a container.

    Systems read a number without dots as an IPv4 address if it has at most 32 bits.
    """
    return host.isascii() and host.isdigit() and int(host) >= 2**32


def _is_host(host: str) -> bool:
    try:
        if host.startswith("["):
            number, percent, interface = host[1:-1].partition("%")
            return (
                host.endswith("]") and bool(IPv6Address(number)) and (not percent or bool(_NAME.fullmatch(interface)))
            )
        if host.replace(".", "").isdigit() and not is_numeric_name(host):  # not a name: do not ask a name server
            return bool(IPv4Address(host))
    except AddressValueError:
        return False
    return _NAME.fullmatch(host) is not None


def is_loopback(address: str) -> bool:
    """Whether the host of HOST:PORT is "localhost", "[::1]" or in 127.0.0.0/8. Other names are not resolved."""
    host = address.rpartition(":")[0].lower()
    return host in ("localhost", "[::1]") or re.fullmatch(r"127(\.[0-9]+){3}", host) is not None
