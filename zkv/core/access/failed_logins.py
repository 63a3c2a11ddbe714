"""Limits failed logins, so that passwords cannot be guessed quickly.

One limit applies to each pair of a user and an address, so that a program with an old password does not lock out other
users on its host. A higher limit applies to the address as a whole.
"""

import ipaddress
from collections.abc import Callable, Hashable
from typing import Final

# After this many failed logins in a row of one user at an address, one attempt is accepted every 3 s. An address has
# ten times as many for all users.
FAILURES_MAX: Final = 20
FORGIVEN_S: Final = 3.0  # after each of these times, one failure is forgotten
ADDRESS_SHARE: Final = 10  # the limit of an address is this many times higher, and it forgets this many times faster
KEPT_MAX: Final = 10_000  # the most entries in each of the two tables of failures
_IPV6_NETWORK_BITS: Final = 64  # one host can use all addresses of such a network


class FailedLogins:
    """Counts recent failed logins, and decides how long further logins are refused. `clock` returns seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._by_user = _Failures(clock, FAILURES_MAX, FORGIVEN_S)
        self._by_address = _Failures(clock, FAILURES_MAX * ADDRESS_SHARE, FORGIVEN_S / ADDRESS_SHARE)

    def wait_s(self, host: str, user: str) -> float:
        """How long logins of this user from this address are refused; 0: they are not."""
        network = network_of(host)
        return max(self._by_user.wait_s(hash((network, user))), self._by_address.wait_s(network))

    def add(self, host: str, user: str) -> None:
        """Count a failed login, both for this user at this address and for the address as a whole."""
        network = network_of(host)
        self._by_user.add(hash((network, user)))  # a name can be long
        self._by_address.add(network)

    def withdraw(self, host: str, user: str) -> None:
        """Undo one call of `add`, for a login that was counted as failed in advance and has then succeeded."""
        network = network_of(host)
        self._by_user.withdraw(hash((network, user)))
        self._by_address.withdraw(network)


class _Failures:
    """Counts failures by some key, and forgets one after each `forgiven_s`."""

    def __init__(self, clock: Callable[[], float], maximum: int, forgiven_s: float) -> None:
        self._clock = clock
        self._allowed_s = (maximum - 1) * forgiven_s
        self._forgiven_s = forgiven_s
        # When all failures of a key will be forgotten; ordered by last change.
        self._forgotten_s: dict[Hashable, float] = {}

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
    """Return the key by which a host is counted: its IPv4 address, or the /64 network of its IPv6 address.

    An IPv4 address in IPv6 notation counts as IPv4. A text that is no IP address is its own key.
    """
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host
    if isinstance(address, ipaddress.IPv4Address):
        return host
    if address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return str(int(address) >> _IPV6_NETWORK_BITS)
