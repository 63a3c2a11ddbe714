"""A network namespace for each process of the cluster, connected by a bridge. Links can be cut individually.

Each process has its own IP and MAC address, and a static neighbour entry for each other process. A link is cut by a
wrong MAC address in the sender's entry. Its packets are then lost in that direction, without an error. TCP also loses
the acknowledgements for the opposite direction, as in a real one-way failure.
"""

import subprocess
from collections.abc import Iterable, Sequence

from zkv.lab.chaos.isolation import run, succeeds
from zkv.server.exposure import TRUST_VARIABLE
from zkv.testing.cluster import Place, is_coordinator
from zkv.testing.links.network import CLIENTS, Link

_UNUSED_MAC = "02:7a:6b:ff:ff:ff"
_BRIDGE, _NAMESPACE_DEVICE = "zkv", "eth0"
_REQUESTS, _PUBLISH = 7400, 7401
_NETEM = ("netem", "delay", "40ms", "20ms", "loss", "2%")
_TBF = ("tbf", "rate", "512kbit", "burst", "8kb", "latency", "300ms")


class Namespaces:
    """Gives each process a network namespace, and connects them by a bridge. It implements `Network`.

    An idle process keeps each namespace alive, and ends with this process at the latest. `isolation.enter` must be
    called first.
    """

    name = "network namespaces"

    def __init__(self, names: Sequence[str]) -> None:
        self._number = {name: number for number, name in enumerate((CLIENTS, *names), 1)}
        self._holders: dict[str, subprocess.Popen[bytes]] = {}
        self._cut: set[Link] = set()
        self._slow: set[str] = set()
        try:
            self._build()
        except BaseException:
            self.close()
            raise
        self._slow_discipline = _NETEM if self._has_netem() else _TBF
        self.places = {name: self._place(name) for name in names}

    def cut(self, links: Iterable[Link]) -> None:
        """Drop all packets on these links, each in its own direction only, until `heal`."""
        links = set(links)
        self._set_neighbours(links, lost=True)
        self._cut |= links

    def slow(self, name: str) -> str:
        """Slow down all traffic to and from the process `name` until `heal`. Return the `tc` settings as text."""
        self._slow.add(name)
        run("tc", "qdisc", "replace", "dev", self._bridge_device(name), "root", *self._slow_discipline)
        run(
            *self._enter_command(name),
            "tc",
            "qdisc",
            "replace",
            "dev",
            _NAMESPACE_DEVICE,
            "root",
            *self._slow_discipline,
        )
        return " ".join(self._slow_discipline)

    def heal(self) -> None:
        """Restore all links that were cut or slowed down."""
        cut, self._cut = self._cut, set()
        self._set_neighbours(cut, lost=False)
        for name in self._slow:
            run("tc", "qdisc", "del", "dev", self._bridge_device(name), "root")
            run(*self._enter_command(name), "tc", "qdisc", "del", "dev", _NAMESPACE_DEVICE, "root")
        self._slow.clear()

    def close(self) -> None:
        """Remove the namespaces."""
        for holder in self._holders.values():
            holder.kill()
            holder.communicate()  # also closes its pipe
        self._holders.clear()

    def _build(self) -> None:
        run("ip", "link", "add", _BRIDGE, "address", self._mac(CLIENTS), "type", "bridge")
        run("ip", "address", "add", f"{self._ip(CLIENTS)}/24", "dev", _BRIDGE)
        run("ip", "link", "set", _BRIDGE, "up")
        for name in [name for name in self._number if name != CLIENTS]:
            self._holders[name] = _start_holder()
            peer = (_NAMESPACE_DEVICE, "address", self._mac(name), "netns", str(self._holders[name].pid))
            run("ip", "link", "add", self._bridge_device(name), "type", "veth", "peer", "name", *peer)
            run("ip", "link", "set", self._bridge_device(name), "master", _BRIDGE, "up")
            lines = [
                "link set lo up",
                f"address add {self._ip(name)}/24 dev {_NAMESPACE_DEVICE}",
                f"link set {_NAMESPACE_DEVICE} up",
            ]
            run(*self._enter_command(name), "ip", "-batch", "-", stdin="\n".join(lines))
        names = list(self._number)
        self._set_neighbours({(one, other) for one in names for other in names if one != other}, lost=False)

    def _set_neighbours(self, links: Iterable[Link], *, lost: bool) -> None:
        """With `lost`, cut the links, and otherwise restore them.

        Each sender's neighbour table gets an unused MAC address for the receiver, or the right one.
        """
        lines: dict[str, list[str]] = {}
        for source, target in links:
            mac = _UNUSED_MAC if lost else self._mac(target)
            device = _BRIDGE if source == CLIENTS else _NAMESPACE_DEVICE
            line = f"neigh replace {self._ip(target)} lladdr {mac} nud permanent dev {device}"
            lines.setdefault(source, []).append(line)
        for source, batch in lines.items():
            run(*self._enter_command(source), "ip", "-batch", "-", stdin="\n".join(batch))

    def _place(self, name: str) -> Place:
        host = self._ip(name)
        publish = f"{host}:{_PUBLISH}" if is_coordinator(name) else ""
        within = (*self._enter_command(name), "env", f"{TRUST_VARIABLE}=1")  # only this run is in that network
        return Place(listen=f"{host}:{_REQUESTS}", publish=publish, within=within)

    def _enter_command(self, name: str) -> tuple[str, ...]:
        """Return the prefix that runs a command in the namespace of the named process. It is empty for CLIENTS."""
        return () if name == CLIENTS else ("nsenter", f"--net=/proc/{self._holders[name].pid}/ns/net")

    def _has_netem(self) -> bool:
        found = succeeds("tc", "qdisc", "add", "dev", _BRIDGE, "root", *_NETEM)
        if found:
            run("tc", "qdisc", "del", "dev", _BRIDGE, "root")
        return found

    def _ip(self, name: str) -> str:
        return f"10.77.0.{self._number[name]}"

    def _mac(self, name: str) -> str:
        return f"02:7a:6b:00:00:{self._number[name]:02x}"

    def _bridge_device(self, name: str) -> str:
        return f"zkv{self._number[name]}"


def _start_holder() -> subprocess.Popen[bytes]:
    """Start a process in a new network namespace. It ends when its stdin is closed, at the latest with this process."""
    command = ["unshare", "--net", "sh", "-c", "echo ready; read -r nothing"]
    holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
    assert holder.stdout is not None
    if holder.stdout.readline() != b"ready\n":
        raise OSError("unshare --net does not work here")
    holder.stdout.close()
    return holder
