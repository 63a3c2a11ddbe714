"""The addresses of one gateway of a test cluster."""

from collections.abc import Iterable
from dataclasses import dataclass

HOST = "127.0.0.1"


@dataclass(frozen=True, slots=True)
class Gateway:
    """A gateway on 127.0.0.1. `name` is for `Cluster.kill`, `pause` and `start`; the ports stay the same."""

    name: str
    redis_port: int
    mongo_port: int
    http_port: int
    mongos_port: int = 0  # 0: none

    @property
    def redis_url(self) -> str:
        """The Redis address, for `redis.from_url` or as the broker of Celery."""
        return f"redis://{HOST}:{self.redis_port}"

    @property
    def mongo_uri(self) -> str:
        """The MongoDB address of this gateway alone. `Cluster.mongo_uri` has all gateways."""
        return f"mongodb://{HOST}:{self.mongo_port}/?directConnection=true"

    @property
    def http_url(self) -> str:
        """The base of the HTTP routes, without a slash at its end."""
        return f"http://{HOST}:{self.http_port}"

    def listen_options(self) -> list[str]:
        """The options of `zkv gateway` for these ports."""
        ports = {"--redis": self.redis_port, "--mongo": self.mongo_port, "--http": self.http_port}
        ports |= {"--mongos": self.mongos_port} if self.mongos_port else {}
        return [word for option, port in ports.items() for word in (option, f"{HOST}:{port}")]


def mongos_uri(gateways: Iterable[Gateway]) -> str:
    """Return the address for a MongoDB driver that spreads its commands over the gateways."""
    return f"mongodb://{','.join(f'{HOST}:{gateway.mongos_port}' for gateway in gateways)}/"


def replica_set_uri(gateways: Iterable[Gateway]) -> str:
    """Return the address for a MongoDB driver that uses the gateways as one replica set."""
    return f"mongodb://{','.join(f'{HOST}:{gateway.mongo_port}' for gateway in gateways)}/?replicaSet=rs0"
