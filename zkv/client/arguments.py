"""Checks the addresses, timeouts and options that callers pass."""

import re
from collections.abc import Iterable
from typing import Final

from zkv import limits
from zkv.core.client.durations import Duration, seconds
from zkv.core.protocol.addresses import invalid_listen_address
from zkv.core.protocol.connection_string import FORM
from zkv.errors import InvalidRequest
from zkv.net.keys import KeyFile as KeyFile  # for the clients

Given = str | Iterable[str]  # "HOST:PORT", several of them separated by commas, or several strings
LOCAL_ADDRESS: Final = "127.0.0.1:7400"  # where `zkv up` listens
_GATEWAY_URL: Final = re.compile(r"(https?|rediss?|mongodb)://")
_OF_LOGIN: Final = re.compile(r"[@/?=]")  # a comma in a password makes several addresses of it
_WITHOUT_PASSWORD: Final = re.compile(r"(\[[^]]*\]|[^:]*)(:[0-9]{0,5})?")
_TIMEOUT_S_MAX: Final = limits.DEADLINE_MS_MAX / 1_000


def parse_addresses(given: Iterable[Given]) -> tuple[str, ...]:
    """Split the arguments at commas, and return the addresses in order, without duplicates.

    Raises InvalidRequest if one is not HOST:PORT, or if there is none.
    """
    texts: list[str] = []
    for one in given:
        texts += one.split(",") if isinstance(one, str) else _strings(one)
    addresses = tuple(dict.fromkeys(text.strip() for text in texts if text.strip()))
    for address in addresses:
        if (reason := invalid_listen_address(address)) is not None:
            raise _address_error(address, reason, addresses)
    if not addresses:
        raise InvalidRequest("at least one address is required")
    return addresses


def deadline_after(timeout_s: Duration, now: int) -> int:
    """The time `timeout_s` after `now`, in ms. Raises InvalidRequest unless 0 < timeout <= limits.DEADLINE_MS_MAX."""
    if type(timeout_s) is not float:
        timeout_s = seconds(timeout_s, "timeout_s")
    if not 0 < timeout_s <= _TIMEOUT_S_MAX:
        raise InvalidRequest(f"timeout_s must be above 0 and at most {_TIMEOUT_S_MAX:g}, not {timeout_s:g}")
    return now + max(1, int(timeout_s * 1_000))


def _address_error(address: str, reason: str, addresses: Iterable[str]) -> InvalidRequest:
    """Return the error for an invalid address. The text quotes nothing that could be a password."""
    if url := _GATEWAY_URL.match(address):
        what = f"an address is HOST:PORT, and {url[0]} is for the clients of a gateway"
        return InvalidRequest(what, advice=f"give the address of a coordinator or node, such as {LOCAL_ADDRESS}")
    if any(map(_OF_LOGIN.search, addresses)) or not _WITHOUT_PASSWORD.fullmatch(address):
        what = "an address is not HOST:PORT, and is not shown because it may have a password"
        return InvalidRequest(what, advice=f"give addresses, or one connection string: {FORM}")
    what = f"an address is HOST:PORT, not {address!r}"
    host, _, port = LOCAL_ADDRESS.partition(":")
    for missing, completed in (("host", f"{host}:{address}"), ("port", f"{address}:{port}")):
        if invalid_listen_address(completed) is None:
            return InvalidRequest(f"{what}: it has no {missing}", advice=f"add it, as in {completed}")
    return InvalidRequest(f"{what}: it {reason}")


def _strings(given: Iterable[str]) -> list[str]:
    texts = list(given) if isinstance(given, Iterable) else [given]
    for text in texts:
        if not isinstance(text, str):
            raise InvalidRequest(f"an address must be a str, not {type(text).__name__}")
    return texts
