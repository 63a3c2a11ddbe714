"""Checks the addresses and timeouts that callers pass."""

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
_OF_LOGIN: Final = re.compile(r"[@/?=]")  # a comma in a password makes several addresses of it
_WITHOUT_PASSWORD: Final = re.compile(r"(\[[^]]*\]|[^:]*)(:[0-9]{0,5})?")
_TIMEOUT_S_MAX: Final = limits.DEADLINE_MS_MAX / 1_000


def parse_addresses(given: Iterable[Given]) -> tuple[str, ...]:
    """All addresses in order, without duplicates. Raises InvalidRequest."""
    texts: list[str] = []
    for one in given:
        texts += one.split(",") if isinstance(one, str) else _strings(one)
    addresses = tuple(dict.fromkeys(text.strip() for text in texts if text.strip()))
    for address in addresses:
        if (reason := invalid_listen_address(address)) is not None:
            if any(map(_OF_LOGIN.search, addresses)) or not _WITHOUT_PASSWORD.fullmatch(address):
                what = "an address is not HOST:PORT, and is not shown because it may have a password"
                raise InvalidRequest(what, advice=f"give addresses, or one connection string: {FORM}")
            raise InvalidRequest(f"an address is HOST:PORT, not {address!r}: it {reason}")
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


def _strings(given: Iterable[str]) -> list[str]:
    texts = list(given) if isinstance(given, Iterable) else [given]
    for text in texts:
        if not isinstance(text, str):
            raise InvalidRequest(f"an address must be a str, not {type(text).__name__}")
    return texts
