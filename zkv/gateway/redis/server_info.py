"""What the gateway says of itself: INFO and CONFIG."""

import os
from collections.abc import Callable, Set
from typing import Final

import zkv
from zkv.gateway.redis.replies import Verbatim
from zkv.net import machine

VERSION: Final = "7.2.4"  # of Redis, whose commands the gateway has
SETTINGS: Final = {
    b"appendonly": b"yes",
    b"databases": b"16",
    b"maxmemory": b"0",
    b"maxmemory-policy": b"noeviction",
    b"notify-keyspace-events": b"",
    b"proto-max-bulk-len": b"1000000",
    b"save": b"",
    b"timeout": b"0",
}


class ServerInfo:
    """The figures of INFO. `connections`: the present number of clients."""

    def __init__(self, port: int, connections: Callable[[], int]) -> None:
        self._port = port
        self._connections = connections
        self._began_s = machine.wall_s()

    def text(self, wanted: Set[str], keys: int) -> Verbatim:
        """The sections by name; none: all."""
        uptime_s = int(machine.wall_s() - self._began_s)
        sections: dict[str, dict[str, object]] = {
            "server": {
                "redis_version": VERSION,
                "redis_mode": "standalone",
                "zkv_version": zkv.__version__,
                "arch_bits": 64,
                "process_id": os.getpid(),
                "tcp_port": self._port,
                "uptime_in_seconds": uptime_s,
                "uptime_in_days": uptime_s // 86_400,
            },
            "clients": {"connected_clients": self._connections(), "blocked_clients": 0},
            "memory": {
                "used_memory": 0,
                "used_memory_human": "0B",
                "used_memory_peak_human": "0B",
                "maxmemory": 0,
                "maxmemory_policy": "noeviction",
            },
            "persistence": {"loading": 0, "aof_enabled": 1},
            "stats": {"total_connections_received": self._connections()},
            "replication": {"role": "master", "connected_slaves": 0},
            "cluster": {"cluster_enabled": 0},
            "keyspace": {"db0": f"keys={keys},expires=0,avg_ttl=0"} if keys else {},
        }
        chosen = [
            name for name in sections if not wanted or name in wanted or {"all", "default", "everything"} & wanted
        ]
        blocks = [
            "\r\n".join([f"# {name.capitalize()}", *[f"{key}:{value}" for key, value in sections[name].items()], ""])
            for name in chosen
        ]
        return Verbatim("\r\n".join(blocks))
