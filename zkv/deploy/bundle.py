"""The bundle of a host: one JSON file with all that the host must know of its cluster."""

from collections.abc import Iterable
from typing import Final, Literal

import msgspec

from zkv.core.access.rules import User
from zkv.errors import StartError

COORDINATOR_PORT, PUBLISH_PORT, NODE_PORT = 7400, 7401, 7410
GATEWAY_PORTS: Final = {"http": 7480, "redis": 6379, "mongos": 27017}
METRICS_PORTS: Final = {"coordinator": 7490, "gateway": 7492, "node": 7500}  # further nodes take the following ports


class Host(msgspec.Struct, frozen=True):
    """A host of the cluster. `name` is its address. The permanent `number` gives the ids of its processes."""

    name: str
    number: int
    zone: str
    has_coordinator: bool

    @property
    def roles(self) -> list[str]:
        """The kinds of processes that it runs, in the order of their start."""
        return ["coordinator", "node", "gateway"] if self.has_coordinator else ["node", "gateway"]


class Bundle(msgspec.Struct, frozen=True):
    """The keys and the certificate are the texts of their files. `first_user` has no password, only its verifier."""

    host: Host
    coordinators: list[Host]
    node_keys: str
    admin_keys: str
    certificate: str
    first_user: User
    format: Literal[1] = 1


def parse_bundle(content: bytes, source: str) -> Bundle:
    """Decode a bundle. Raises StartError, which names `source` and shows nothing of the content."""
    try:
        return msgspec.json.decode(content, type=Bundle)
    except ValueError:
        advice = "give the file HOST.bundle that `zkv init` has written for this host"
        raise StartError(f"{source} is not a bundle of this version, or is damaged", advice=advice) from None


def cluster_address(hosts: Iterable[Host]) -> str:
    """Return the addresses of the coordinators on these hosts, between commas."""
    return ",".join(f"{host.name}:{COORDINATOR_PORT}" for host in hosts if host.has_coordinator)
