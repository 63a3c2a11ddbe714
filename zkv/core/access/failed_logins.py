"""Limits failed logins, so that passwords cannot be guessed quickly.

A limit applies to each user at an address, so that a program with an old password stops no other program there. A
higher one applies to the address.
"""

import ipaddress
from collections.abc import Callable, Hashable
from typing import Final

# The failed logins of one user at an address, in a row. After them, one attempt is accepted every 3 s. An address has
# ten times as many.
FAILURES_MAX: Final = 20
FORGIVEN_S: Final = 3.0  # after each of these times, one failure is forgotten
ADDRESS_SHARE: Final = 10  # an address has as many times the limit, and forgets as many times as fast
KEPT_MAX: Final = 10_000  # users at addresses, and addresses
_IPV6_NETWORK_BITS: Final = 64  # one host can use all addresses of such a network


class FailedLogins:
    """The recent failures. `clock` returns seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._by_user = _Failures(clock, FAILURES_MAX, FORGIVEN_S)
        self._by_address = _Failures(clock, FAILURES_MAX * ADDRESS_SHARE, FORGIVEN_S / ADDRESS_SHARE)

    def wait_s(self, host: str, user: str) -> float:
        """How long logins of this user from this address are refused; 0: they are not."""
        network = network_of(host)
        return max(self._by_user.wait_s(hash((network, user))), self._by_address.wait_s(network))

    def add(self, host: str, user: str) -> None:
        """A login has failed."""
        network = network_of(host)
        self._by_user.add(hash((network, user)))  # a name can be long
        self._by_address.add(network)

    def withdraw(self, host: str, user: str) -> None:
        """A login that was counted before its check has succeeded."""
        network = network_of(host)
        self._by_user.withdraw(hash((network, user)))
        self._by_address.withdraw(network)


class _Failures:
    """Counts failures by some key, and forgets one after each `forgiven_s`."""

    def __init__(self, clock: Callable[[], float], maximum: int, forgiven_s: float) -> None:
        self._clock = clock
        self._allowed_s = (maximum - 1) * forgiven_s
        self._forgiven_s = forgiven_s
        self._forgotten_s: dict[Hashable, float] = {}  # when all failures of a key are forgotten; the last change last

    def wait_s(self, key: Hashable) -> float:
        return max(self._forgotten_s.get(key, 0.0) - self._clock() - self._allowed_s, 0.0)

    def add(self, key: Hashable) -> None:
        before_s = self._forgotten_s.pop(key, 0.0)
        if len(self._forgotten_s) >= KEPT_MAX:
            del self._forgotten_s[next(iter(self._forgotten_s))]
        self._forgotten_s[key] = max(before_s, self._clock()) + self._forgiven_s

    def withdraw(self, key: Hashable) -> None:
        if key in self._forgotten_s:
            self._forgotten_s[key] -= self._forgiven_s


def network_of(host: str) -> str:
    """The address, or for IPv6 the network that one host can have to itself."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host
    if isinstance(address, ipaddress.IPv4Address):
        return host
    if address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return str(int(address) >> _IPV6_NETWORK_BITS)
