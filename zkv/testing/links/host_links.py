"""The distance and bandwidth of hosts, for the simulator and for the proxy between real processes."""

from typing import Final, NamedTuple

_PIECE_US = 4_000  # connections take turns on a link in pieces of this duration
_PACKET_BYTES, _PIECE_BYTES_MAX = 1_500, 256 * 1024


class HostLink(NamedTuple):
    """The link of one host. It carries `mbit` Mbit/s in each direction; 0 means no limit.

    A round trip between two hosts takes the greater of their `round_trip_ms`.
    """

    round_trip_ms: float = 0
    mbit: float = 0

    def describe(self) -> str:
        """Return the round trip and the rate as text."""
        return f"round trips of {self.round_trip_ms:g} ms" + (f" at {self.mbit:g} Mbit/s" if self.mbit else "")


LOOPBACK: Final = HostLink()
NETWORKS: Final = {"zones": HostLink(2, 1_000), "regions": HostLink(150, 100), "thin": HostLink(30, 20)}


class HostLinks:
    """The links of all hosts, and until when each is busy.

    A connection reserves one piece at a time, so the connections of a host share its rate equally.
    """

    def __init__(self) -> None:
        self.default = LOOPBACK
        self.by_host: dict[str, HostLink] = {}
        self._sending_until_us: dict[str, int] = {}
        self._receiving_until_us: dict[str, int] = {}

    def shape(self, link: HostLink, *hosts: str) -> None:
        """Give this link to the hosts, or to all hosts if none is named."""
        if hosts:
            self.by_host.update(dict.fromkeys(hosts, link))
        else:
            self.default, self.by_host = link, {}

    def delay_us(self, source: str, target: str) -> int:
        """Return half of the round trip between two hosts."""
        return int(500 * max(self._of(source).round_trip_ms, self._of(target).round_trip_ms))

    def piece_bytes(self, source: str, target: str) -> int:
        """Return how many bytes a connection may reserve at once."""
        sizes = [int(link.mbit * _PIECE_US / 8) for link in (self._of(source), self._of(target)) if link.mbit]
        return max(_PACKET_BYTES, min([*sizes, _PIECE_BYTES_MAX]))

    def reserve(self, source: str, target: str, size: int, now_us: int) -> int:
        """Queue bytes on the links of both hosts. Return when they have passed both, without the delay."""
        passed_us = now_us
        for host, until_us in ((source, self._sending_until_us), (target, self._receiving_until_us)):
            if mbit := self._of(host).mbit:
                until_us[host] = max(until_us.get(host, 0), now_us) + int(size * 8 / mbit)
                passed_us = max(passed_us, until_us[host])
        return passed_us

    def _of(self, host: str) -> HostLink:
        return self.by_host.get(host, self.default)
