"""Decides at which addresses a port without authentication may listen, and to which names it answers in HTTP."""

import re
from collections.abc import Iterable
from typing import Final

from zkv.core.protocol.addresses import invalid_listen_address, is_loopback

TRUST_VARIABLE: Final = "ZKV_TRUSTED_NETWORK"
_PORT: Final = re.compile(r":[0-9]*\Z")
# A browser asks no name server for these, so no site can make them its own.
_FIXED_HOST: Final = re.compile(r"(?:[a-z0-9_\-]+\.)*localhost|[0-9]{1,3}(?:\.[0-9]{1,3}){3}|\[[0-9a-f:.]+\]")
_SHOWN_CHARACTERS: Final = 100


def exposed(addresses: Iterable[str]) -> list[str]:
    """Return those of the addresses that other hosts may reach. Empty and invalid ones are left out."""
    return [one for one in addresses if invalid_listen_address(one) is None and not is_loopback(one)]


def exposure_fault(addresses: Iterable[str], *, has_keys: bool, open_by: str = "") -> str:
    """Return why a process needs `--trusted-network` to listen at these addresses, or "" if it does not.

    `open_by` is the option, if any, by which a process with keys serves clients that prove nothing.
    """
    reachable = ", ".join(exposed(addresses))
    if not reachable or (has_keys and not open_by):
        return ""
    cause, remedy = (f"with {open_by}", f"remove {open_by}") if has_keys else ("without keys", "give --keys")
    return (
        f"{cause}, every host that reaches {reachable} could use this process: {remedy}, or listen on 127.0.0.1, "
        f"or give --trusted-network ({TRUST_VARIABLE}=1) if all those hosts may read, change and delete all data"
    )


def host_fault(host: str, allowed: Iterable[str]) -> str:
    """Return why a port refuses this header Host, or "" for an IP address, a local or an allowed name. `*` allows all.

    Any site can let its own name resolve to the port's address (DNS rebinding). For a browser, the port is then a part
    of that site.
    """
    name = _name(host)
    if _FIXED_HOST.fullmatch(name) or any(one == "*" or _name(one) == name for one in allowed):
        return ""
    return f"this port answers only to IP addresses and local names, not to {name[:_SHOWN_CHARACTERS]!a}"


def _name(host: str) -> str:
    return _PORT.sub("", host.strip().lower()).removesuffix(".")
