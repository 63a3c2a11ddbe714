"""Links that can be cut, delayed and throttled without namespaces. Each process advertises the address of a proxy."""

import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import msgspec

from zkv.testing.cluster import Place, is_coordinator
from zkv.testing.links.host_links import HostLink, HostLinks
from zkv.testing.links.network import Link
from zkv.testing.links.proxy import SLOWNESS, LinkState, ProxyPort
from zkv.testing.ports import ClaimedPorts

_HOST = "127.0.0.1"


class Proxies:
    """Starts and controls the proxy process, which has a port for each process of the cluster. It implements `Network`.

    `data` contains the data directories, by which the proxy identifies the processes. `folders` has those that lie
    elsewhere. Only one thread may use this object.
    """

    name = "proxies between the processes"

    def __init__(self, names: Sequence[str], data: Path, folders: Mapping[str, Path] | None = None) -> None:
        owners = [*names, *filter(is_coordinator, names)]  # a coordinator has a second port for its broadcasts
        self._claimed = ClaimedPorts(2 * len(owners))
        addresses = [f"{_HOST}:{number}" for number in self._claimed.ports]
        ports = [
            ProxyPort(name, listen, target, str((folders or {}).get(name, data / name)))
            for name, listen, target in zip(owners, addresses, addresses[len(owners) :], strict=False)
        ]
        self._cut: set[Link] = set()
        self._slow: set[str] = set()
        self._links = HostLinks()
        command = [sys.executable, "-m", "zkv.testing.links.proxy", msgspec.json.encode(ports).decode()]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        self._wait_for_acknowledgement()
        requests, broadcasts = ports[: len(names)], ports[len(names) :]
        join = ",".join(port.listen for port in requests if is_coordinator(port.name))
        self.places = {port.name: Place(listen=port.target, advertise=port.listen, join=join) for port in requests}
        for port in broadcasts:
            self.places[port.name] = replace(self.places[port.name], publish=port.target, advertise_publish=port.listen)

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
        """End the proxy process."""
        self._process.kill()
        self._process.communicate()  # also closes its pipes
        self._claimed.release()

    def _send_state(self) -> bytes:
        assert self._process.stdin is not None
        state = LinkState(sorted(self._cut), sorted(self._slow), self._links.default, self._links.by_host)
        self._process.stdin.write(msgspec.json.encode(state) + b"\n")
        self._process.stdin.flush()
        return self._wait_for_acknowledgement()

    def _wait_for_acknowledgement(self) -> bytes:
        assert self._process.stdout is not None
        if not (line := self._process.stdout.readline()):
            raise OSError(f"the proxy ended with exit status {self._process.wait()}")
        return line
