"""The gateway of `zkv up`: which of its usual ports are free, its command, and what to try with it."""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from zkv.core.protocol.addresses import PORT_MAX
from zkv.local.cluster import HOST, LocalCluster, restarted
from zkv.local.ports import is_free

GATEWAY: Final = "gateway"
_HTTP_OFFSET: Final = 80  # from the first port of the cluster
_COURSE_PORT: Final = 5001  # of the first node
_HOSTS: Final = {"mongo": "localhost", "mongos": "localhost"}  # as MongoDB's clients know their servers
_START_S: Final = 10.0
_POLL_S: Final = 0.05
ADDRESSES: Final = {  # what a user calls each protocol, and where its clients connect
    "http": ("Console and HTTP", "http://127.0.0.1:{port}/"),
    "redis": ("Redis", "redis://127.0.0.1:{port}"),
    "mongo": ("MongoDB", "mongodb://localhost:{port}"),
    "mongos": ("MongoDB as mongos", "mongodb://localhost:{port}"),
    "course": ("Routes of the course", "http://localhost:{port}/"),
}
EXAMPLES: Final = {  # a command to try with each protocol
    "http": "curl http://127.0.0.1:{port}/v1/tables/default/keys/greeting",
    "redis": "redis-cli -p {port} set greeting hello",
    "mongo": """{python} -c 'import pymongo; pymongo.MongoClient(port={port}).test.users.insert_one({{"a": 1}})'""",
    "mongos": "mongosh --port {port} --eval 'sh.status()'",
    "course": "curl http://localhost:{port}/get/greeting",
}


class LocalGateway:
    """The gateway of `zkv up`. It serves each protocol on those of its usual ports that are free before the start.

    If all ports of a protocol are taken, the gateway gets them nevertheless, so that it reports the problem.
    """

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        wanted = _usual_ports(cluster)
        self._ports = {name: [port for port in ports if is_free(port, HOST)] for name, ports in wanted.items()}
        self._wanted = {name: self._ports[name] or ports for name, ports in wanted.items()}

    @property
    def course_port(self) -> int:
        """The port of the course's routes of node1; 0 if they are not served."""
        return min(self._ports["course"], default=0)

    def commands(self) -> Mapping[str, list[str]]:
        """Return the command of the gateway's process by its name, or nothing if no port is free."""
        listen = [
            word
            for name, ports in self._wanted.items()
            for port in ports
            for word in (f"--{name}", f"{_HOSTS.get(name, HOST)}:{port}")
        ]
        address = ",".join(f"{HOST}:{port}" for port in self._cluster.coordinators.values())
        words = ["gateway", "--only-free", "--address", address, *listen]
        return {GATEWAY: restarted(GATEWAY, words)} if any(self._ports.values()) else {}

    def served(self, is_stopping: Callable[[], bool]) -> dict[str, int]:
        """Wait up to 10 s for the gateway to listen, and return the first port of each protocol that it serves.

        The wait ends early if `is_stopping` returns True.
        """
        end_s = time.monotonic() + _START_S
        first = {name: ports[0] for name, ports in self._ports.items() if ports}
        while any(is_free(port, HOST) for port in first.values()) and time.monotonic() < end_s and not is_stopping():
            time.sleep(_POLL_S)
        return {name: port for name, port in first.items() if not is_free(port, HOST)}


def _usual_ports(cluster: LocalCluster) -> Mapping[str, Sequence[int]]:
    http = cluster.port + _HTTP_OFFSET
    return {
        "http": [http] if http <= PORT_MAX else [],
        "redis": [6379],
        "mongo": [27017, 27018, 27019],
        "mongos": [27020],
        "course": [_COURSE_PORT + number for number in range(len(cluster.nodes))],
    }
