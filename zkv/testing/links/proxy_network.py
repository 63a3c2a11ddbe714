"""Links that can be cut, delayed and throttled without namespaces. Each process advertises the address of a proxy."""

import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import msgspec

from zkv.errors import StartError
from zkv.net.own_descriptors import kept_from_forks
from zkv.testing.links.host_links import HostLink, HostLinks
from zkv.testing.links.network import Link
from zkv.testing.links.proxy import SLOWNESS, SOCKETS, LinkState, ProxyPort
from zkv.testing.ports import ClaimedPorts

_HOST = "127.0.0.1"


class Proxies:
    """Starts and controls the proxy process, which has a port for each process of the cluster. It implements `Network`.

    Only one thread may use this object. Raises StartError on other systems than Linux.
    """

    name = "proxies between the processes"

    def __init__(self) -> None:
        if not SOCKETS.exists():
            raise StartError(f"the proxy of links needs {SOCKETS} to tell the processes apart", advice="use Linux")
        self._claimed: list[ClaimedPorts] = []
        self._ports: list[ProxyPort] = []
        self._cut: set[Link] = set()
        self._slow: set[str] = set()
        self._links = HostLinks()
        command = [sys.executable, "-m", "zkv.testing.links.proxy"]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        assert self._process.stdin is not None
        self._orders = kept_from_forks(self._process.stdin)

    def forward(self, name: str, target: str, folder: Path) -> str:
        """Return a new address that leads to `target`, where the process `name` with this data directory listens."""
        self._claimed.append(ClaimedPorts(1))
        self._ports.append(ProxyPort(name, f"{_HOST}:{self._claimed[-1].ports[0]}", target, str(folder)))
        self._send_state()
        return self._ports[-1].listen

    def shape(self, link: HostLink, *hosts: str) -> None:
        """Give this distance and rate to the named processes or CLIENTS, or else to all. `heal` does not undo it."""
        self._links.shape(link, *hosts)
        self._send_state()

    def sent_bytes(self, source: str = "", target: str = "") -> int:
        """Return the bytes that have passed from `source` to `target`. "" stands for all processes."""
        counts = msgspec.json.decode(self._send_state(), type=list[tuple[Link, int]])
        return sum(count for link, count in counts if source in ("", link[0]) and target in ("", link[1]))

    def cut(self, links: Iterable[Link]) -> None:
        """Block these links. Data on them is delayed, as in a TCP connection without packets."""
        self._cut |= set(links)
        self._send_state()

    def slow(self, name: str) -> str:
        """Delay and throttle the links of the process `name` until `heal`. Return the delay and the rate as text."""
        self._slow.add(name)
        self._send_state()
        return SLOWNESS

    def heal(self) -> None:
        """Restore all links that were cut or slowed down."""
        self._cut.clear()
        self._slow.clear()
        self._send_state()

    def close(self) -> None:
        """End the proxy process. May be called twice."""
        with self._process:  # closes its pipes, and waits
            self._process.kill()
        for claimed in self._claimed:
            claimed.release()

    def _send_state(self) -> bytes:
        state = LinkState(self._ports, sorted(self._cut), sorted(self._slow), self._links.default, self._links.by_host)
        self._orders.write(msgspec.json.encode(state) + b"\n")
        self._orders.flush()
        assert self._process.stdout is not None
        if not (line := self._process.stdout.readline()):
            raise OSError(f"the proxy ended with exit status {self._process.wait()}")
        return line
