"""Links that can be cut without namespaces. Each process advertises the address of a proxy.

It does not cover broadcasts of coordinators, messages between coordinators, and client requests to coordinators. Their
addresses are in the shard map.
"""

import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from zkv.lab.chaos.network import Link
from zkv.lab.chaos.proxy import SLOWNESS, LinkState, ProxyPort
from zkv.testing.cluster import Place, is_coordinator
from zkv.testing.ports import ClaimedPorts

_HOST = "127.0.0.1"


class Proxies:
    """Starts and controls the proxy process, which has a port for each process of the cluster. It implements `Network`.

    `data` contains the data directories, by which the proxy identifies the processes. Only one thread may use this
    object.
    """

    name = "proxies between the processes"

    def __init__(self, names: Sequence[str], data: Path) -> None:
        self._claimed = ClaimedPorts(2 * len(names))
        addresses = [f"{_HOST}:{number}" for number in self._claimed.ports]
        ports = [
            ProxyPort(name, listen, target, str(data / name))
            for name, listen, target in zip(names, addresses, addresses[len(names) :], strict=False)
        ]
        self._cut: set[Link] = set()
        self._slow: set[str] = set()
        command = [sys.executable, "-m", "zkv.lab.chaos.proxy", msgspec.json.encode(ports).decode()]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        self._wait_for_acknowledgement()
        join = ",".join(port.listen for port in ports if is_coordinator(port.name))
        self.places = {
            port.name: Place(listen=port.target)
            if is_coordinator(port.name)
            else Place(listen=port.target, advertise=port.listen, join=join)
            for port in ports
        }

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

    def _send_state(self) -> None:
        assert self._process.stdin is not None
        state = LinkState(sorted(self._cut), sorted(self._slow))
        self._process.stdin.write(msgspec.json.encode(state) + b"\n")
        self._process.stdin.flush()
        self._wait_for_acknowledgement()

    def _wait_for_acknowledgement(self) -> None:
        assert self._process.stdout is not None
        if not self._process.stdout.readline():
            raise OSError(f"the proxy ended with exit status {self._process.wait()}")
