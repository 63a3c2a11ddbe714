"""Machines on 127.0.0.1, each with a coordinator, two nodes and a gateway with two workers."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path

from tests.cluster.waits import wait_until
from zkv.testing.ports import ClaimedPorts

_PORTS = ("coordinator", "node", "node-metrics", "http", "redis", "mongo", "mongos", "metrics")
ROLES = ("coordinator", "node", "gateway")


class Machine:
    """The three commands of one machine. They log to the test's stderr."""

    def __init__(self, name: str, directory: Path, ports: list[int], everyone: "list[Machine]") -> None:
        self.name, self.directory = name, directory
        self.ports = dict(zip(_PORTS, ports, strict=True))
        self.at = {use: f"127.0.0.1:{port}" for use, port in self.ports.items()}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._everyone = everyone

    @property
    def cluster(self) -> str:
        return ",".join(one.at["coordinator"] for one in self._everyone)

    def command(self, role: str, count: int = 2) -> list[str]:
        at, data = self.at, f"--data={self.directory / role}"
        group = ",".join(
            f"c{one.name}={one.at['coordinator']}/{one.ports['coordinator'] + 1}" for one in self._everyone
        )
        of_node = [f"--listen={at['node']}", f"--metrics={at['node-metrics']}", f"--join={self.cluster}"]
        options = {
            "coordinator": [f"--id=c{self.name}", data, f"--group={group}", f"--expect-nodes={len(self._everyone)}"],
            "node": [f"--id={self.name}", data, f"--nodes={count}", *of_node],
            "gateway": [
                f"--address={self.cluster}",
                f"--workers={count}",
                *[f"--{use}={at[use]}" for use in _PORTS[3:]],
            ],
        }
        return [sys.executable, "-m", "zkv", role, *options[role]]

    def start(self, *roles: str, count: int = 2) -> None:
        for role in roles or ROLES:
            self.processes[role] = subprocess.Popen(self.command(role, count))

    def stop(self, *roles: str, by: int = signal.SIGKILL) -> list[int]:
        """Signal only the parents, wait for the end of their children too, and return the exit statuses."""
        roles = roles or tuple(self.processes)
        children = [pid for role in roles for pid in self.children(role)]
        for role in roles:
            self.processes[role].send_signal(by)
        statuses = [self.processes.pop(role).wait(60) for role in roles]
        wait_until(lambda: not any(os.path.exists(f"/proc/{pid}/exe") for pid in children), "the children end")
        return statuses

    def children(self, role: str) -> list[int]:
        found = subprocess.run(["pgrep", "-P", str(self.processes[role].pid)], capture_output=True, check=False)
        return [int(pid) for pid in found.stdout.split()]

    def wait_until_ready(self) -> None:
        ports = (self.ports["metrics"], self.ports["node-metrics"], self.ports["node-metrics"] + 1)
        wait_until(lambda: all(map(is_ready, ports)), f"{self.name} is ready")

    def served(self) -> set[tuple[str, str]]:
        """Return each protocol and worker that has answered requests."""
        text = http(self.ports["metrics"], "GET", "/metrics")[1].decode()
        return set(re.findall(r'zkv_gateway_requests_total{protocol="(\w+)".*worker="(\d)"', text))


def http(port: int, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
    connection = HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def is_ready(port: int, probe: str = "/readyz") -> bool:
    try:
        return http(port, "GET", probe)[0] == 200
    except OSError:
        return False


@contextmanager
def machines(directory: Path, names: str) -> Iterator[list[Machine]]:
    """Yield a machine for each letter. None is started."""
    found: list[Machine] = []
    with ClaimedPorts(len(names) * len(_PORTS), beside=(1,)) as claimed:
        found += [
            Machine(name, directory / name, claimed.ports[at :: len(names)], found) for at, name in enumerate(names)
        ]
        try:
            yield found
        finally:
            for one in found:
                one.stop()
