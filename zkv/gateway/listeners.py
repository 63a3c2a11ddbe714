"""Parses the addresses that a gateway listens on."""

from collections.abc import Iterable, Sequence
from typing import Final

from zkv.core.protocol.addresses import PORT_MAX, invalid_listen_address
from zkv.errors import StartError
from zkv.gateway.service import Listener

ANY_ADDRESS: Final = ("*", "0.0.0.0", "[::]")
_ADVICE: Final = "give HOST:PORT, or HOST:FIRST-LAST for several ports"


def parse_listeners(texts: Iterable[str]) -> list[Listener]:
    """Expand texts of the form HOST:PORT or HOST:FIRST-LAST into one address for each port.

    Duplicates are left out. An invalid text raises StartError.
    """
    found: dict[Listener, None] = {}
    for text in texts:
        host, _, ports = text.rpartition(":")
        first, dash, last = ports.partition("-")
        for port in (first, last) if dash else (first,):
            if reason := invalid_listen_address(f"{host}:{port}"):
                raise StartError(f"{text!r} {reason}", advice=_ADVICE)
        if dash and not int(first) <= int(last) <= PORT_MAX:
            raise StartError(f"{text!r} has a last port below the first", advice=_ADVICE)
        for number in range(int(first), int(last or first) + 1):
            found[Listener(host, number)] = None
    return list(found)


def parse_announced(texts: Iterable[str], listeners: Iterable[Listener]) -> dict[int, Listener]:
    """Parse the values of `--announce`, each of the form PORT=HOST:PORT. Raises StartError.

    Returns the announced address for each local PORT. That port must belong to one of `listeners`.
    """
    ports, found = {str(listener.port) for listener in listeners}, {}
    for text in texts:
        port, _, address = text.partition("=")
        if port not in ports or len(addresses := parse_listeners([address])) != 1:
            advice = "give PORT=HOST:PORT, with the port of --redis, --redis-cluster or --sentinel first"
            raise StartError(f"cannot announce {text!r}", advice=advice)
        found[int(port)] = addresses[0]
    return found


def advertised_names(
    listeners: Sequence[Listener], mongos: Sequence[Listener], advertised: Sequence[Listener]
) -> dict[Listener, str]:
    """Return the address that MongoDB drivers are told for each listener that is no mongos. Raises StartError."""
    listeners = [listener for listener in listeners if listener not in mongos]
    names = advertised or listeners
    if len(names) != len(listeners):
        raise StartError(
            f"{len(names)} advertised addresses for {len(listeners)} of --mongo",
            advice="give one --advertise for each address",
        )
    if any(name.host in ANY_ADDRESS for name in names):
        raise StartError(
            "drivers cannot connect to an address that means all interfaces",
            advice="give --advertise HOST:PORT, as clients reach this gateway",
        )
    return dict(zip(listeners, map(str, names), strict=True))
