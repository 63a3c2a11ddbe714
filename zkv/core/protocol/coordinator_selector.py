"""Selects the coordinator to send to: the leader, as far as it is known.

A coordinator that does not lead redirects the sender. If a coordinator does not reply for SILENT_MS, the sender tries
the next one. SILENT_MS is shorter than the time after which a silent node is marked down, so the failure of a
coordinator marks no node down. A new leader waits for that time from its own start.
"""

from collections.abc import Collection, Iterable
from typing import Final

from zkv import limits
from zkv.core.link_waits import connect_ms

SILENT_MS: Final = 750

assert SILENT_MS + limits.REGISTER_MS < limits.NODE_DOWN_MS, "a node must find the leader before it is marked down"


class Reconnections:
    """Decides when the connection to a silent coordinator is replaced, because it may be half open.

    A distant coordinator is silent during the handshake too. So each further connection gets twice the time.
    """

    def __init__(self) -> None:
        self._replaced: dict[str, tuple[int, int]] = {}  # without a reply since: when, and for how long at least

    def is_due(self, address: str, now_ms: int) -> bool:
        """Whether to replace the connection to this abandoned coordinator now. True counts as a replacement."""
        replaced_ms, kept_ms = self._replaced.get(address, (now_ms, 0))
        if now_ms < replaced_ms + kept_ms:
            return False
        self._replaced[address] = (now_ms, min(2 * max(now_ms - replaced_ms, SILENT_MS), connect_ms(SILENT_MS)))
        return True

    def reply_received(self, by: str) -> None:
        """Note that the connection to this address works."""
        self._replaced.pop(by, None)


class CoordinatorSelector:
    """The coordinator addresses in the order in which they are tried. The first is the current one.

    Owned by one event loop, which reports each request and each reply.
    """

    def __init__(self, addresses: Iterable[str]) -> None:
        self.addresses = list(dict.fromkeys(addresses))
        self.abandoned = ""  # the coordinator just abandoned as silent: a connection to it may be half open
        self._coordinators: tuple[str, ...] = ()  # the current coordinators, as last reported
        self._waiting_ms: int | None = None  # time of the first request without a reply
        self._silent: set[str] = set()  # abandoned since the last reply of a current coordinator

    @property
    def current(self) -> str:
        """The coordinator to send to."""
        return self.addresses[0]

    def set_coordinators(self, addresses: Iterable[str]) -> None:
        """Set the current coordinators. The selected one stays selected.

        No address is forgotten. Addresses that are no longer coordinators are tried last. Trying several dead addresses
        first would take so long that the node is marked down.
        """
        self._coordinators = tuple(addresses)
        current, *others = self.addresses
        known = [address for address in others if address in self._coordinators]
        self.addresses = list(dict.fromkeys([current, *known, *self._coordinators, *others]))

    def select(self, now_ms: int) -> str:
        """Return the coordinator to send a request to now, and begin to time its silence.

        After SILENT_MS without a reply, the next coordinator is selected. `abandoned` is then the old address.
        """
        self.abandoned = ""
        if self._waiting_ms is not None and now_ms - self._waiting_ms >= SILENT_MS:
            self.abandoned = self.current
            self._silent.add(self.current)
            self.next()
        if self._waiting_ms is None:
            self._waiting_ms = now_ms
        return self.current

    def reply_received(self, by: str) -> None:
        """Stop timing the silence of the current coordinator, if `by` is its address.

        If `by` was abandoned, and no later one has replied, it is only far away. It is then selected again.
        """
        if by in self._silent:
            self._prefer(by)
        if by == self.current:
            self._waiting_ms = None
            self._silent.clear()

    def redirected(self, by: str, leader: str) -> None:
        """Select `leader`, which the coordinator `by` has named, or the next coordinator if `leader` is "".

        A redirect from another coordinator than the current one is ignored.
        """
        if by != self.current:
            return
        self.next()
        self.set_coordinators(self._coordinators)  # it is alive, so addresses of former coordinators stay after it
        if leader and leader != by:
            self._prefer(leader)

    def next(self) -> None:
        """Select the next coordinator, because the current one is not usable."""
        self.addresses.append(self.addresses.pop(0))
        self._waiting_ms = None

    def pick(self, reachable: Collection[str]) -> str | None:
        """Select and return the first `reachable` coordinator, from the current one on. None: none is reachable."""
        selected = next((address for address in self.addresses if address in reachable), None)
        if selected is not None:
            self._prefer(selected)
        return selected

    def _prefer(self, address: str) -> None:
        self.addresses = [address, *(other for other in self.addresses if other != address)]
