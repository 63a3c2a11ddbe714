"""Explains why a process refuses a connection, as far as libzmq reports it.

If the keys do not fit, one side closes the connection. Only a server that knows the client's cluster states a reason.
The other cases look like a process that ends during the handshake. They count as a refusal after REFUSED_MS of quick
failures. A slow failure means that the process had no time to reply.
"""

from collections.abc import Iterable
from typing import Final

import zmq

from zkv.core.protocol.key_migration import secured_address

EVENTS: Final[int] = (
    zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL | zmq.EVENT_HANDSHAKE_FAILED_AUTH
)
REFUSED_MS: Final = 1_000
QUICK_MS: Final = 900  # between two failures: less than the time limit of a handshake in any release
NEEDS_KEYS: Final = "accepts only clients with keys: connect with `--keys FILE`, ZKV_KEYS or `keys=`"
UNKNOWN_KEY: Final = "does not accept the key of this client: give the key file of this cluster"
NO_KEYS: Final = "has no keys: connect without `--keys`, ZKV_KEYS and `keys=`"
OTHER_KEYS: Final = (
    "belongs to a cluster with other keys, or without, or is the port of another protocol: "
    "give the key file of this cluster, and the address of a coordinator or node"
)


class Handshakes:
    """Follows the handshake events of one socket, to tell whether it is connected or its keys are refused.

    While the cluster rotates its keys, the socket tries two keys. The attempt with one key can then fail although the
    other has a connection.
    """

    __slots__ = ("_failed_ms", "_failing_since_ms", "_has_failed", "_has_keys", "is_connected", "was_connected")

    def __init__(self, *, has_keys: bool) -> None:
        self.is_connected = self.was_connected = False
        self._has_keys = has_keys
        self._has_failed = False  # the last event: the next one reports the end of that attempt
        self._failing_since_ms: int | None = None
        self._failed_ms = 0

    def succeeded(self) -> None:
        """Record a successful handshake: the socket is connected, and earlier failures no longer count."""
        self.is_connected = self.was_connected = True
        self._failing_since_ms = None

    def failed(self, event: int, value: int, now_ms: int) -> str:
        """Record a failed handshake. Returns why the process refuses this client, or "" if that is not certain.

        The reason is the end of a sentence that begins with the address. `event` and `value` come from the socket's
        monitor.
        """
        self._has_failed = True
        if self.is_connected:
            return ""
        if event == zmq.EVENT_HANDSHAKE_FAILED_AUTH:
            return UNKNOWN_KEY
        if event == zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL and value == zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH:
            return NO_KEYS if self._has_keys else NEEDS_KEYS
        if self._failing_since_ms is None or now_ms - self._failed_ms > QUICK_MS:
            self._failing_since_ms = now_ms
        self._failed_ms = now_ms
        is_refused = self._has_keys and now_ms - self._failing_since_ms >= REFUSED_MS
        return OTHER_KEYS if is_refused else ""

    def ended(self) -> bool:
        """Record that a connection has ended, and return whether the socket now counts as disconnected.

        Returns False if it was only the failed attempt with one key, beside an established connection with the other.
        """
        had_failed, self._has_failed = self._has_failed, False
        if had_failed and self.is_connected:
            return False
        self.is_connected = False
        return True


class SecuredPorts:
    """Records which processes the client must reach at their secured port.

    While a cluster moves to keys, a process accepts keys only at a second port. `addresses` has the usual addresses of
    these processes.
    """

    def __init__(self) -> None:
        self.addresses: frozenset[str] = frozenset()
        self._reasons: dict[str, str] = {}  # why the usual port has refused the client
        self._failed: set[str] = set()

    def use(self, address: str, reason: str) -> None:
        """Switch to the secured port, because the usual port has refused the keys for this `reason`.

        OTHER_KEYS also counts, because a process without keys may close the connection before the client has its
        greeting.
        """
        self.addresses |= {address}
        self._reasons[address] = reason

    def leave(self, address: str, *, was_connected: bool) -> str:
        """Switch back to the usual port, because the secured one is closed.

        Returns the reason if this shows that the process refuses the client, and otherwise "". NO_KEYS needs two
        failures in a row, because a process that stops may close its ports one after the other.
        """
        self.addresses -= {address}
        reason, has_failed = self._reasons.pop(address, ""), address in self._failed
        self._failed -= {address}
        if was_connected:
            return ""
        if has_failed or reason != NO_KEYS:
            return reason
        self._failed.add(address)
        return ""

    def with_secured(self, publishers: Iterable[str]) -> tuple[str, ...]:
        """Return the addresses to subscribe to: the usual ones, and also the secured ones if any process needs them.

        A subscriber cannot see that it is refused, so it connects to both.
        """
        usual = tuple(publishers)
        return (*usual, *map(secured_address, usual)) if self.addresses else usual
