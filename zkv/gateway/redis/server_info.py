"""What the gateway says of itself: INFO and CONFIG."""

import os
from collections.abc import Callable, Mapping, Set
from typing import Final

import zkv
from zkv.core.shard.key_counts import KeyCounts
from zkv.gateway.redis.keyspace import Keyspace
from zkv.gateway.redis.maxmemory import MaxMemory, Memory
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

    def __init__(self, port: int, connections: Callable[[], int], maxmemory: MaxMemory, keyspace: Keyspace) -> None:
        self.keyspace = keyspace
        self.maxmemory = maxmemory
        self.blocked: set[int] = set()  # the numbers of the sessions whose command waits for a key
        self._port = port
        self._connections = connections
        self._began_s = machine.wall_s()

    def text(self, wanted: Set[str], keys: Mapping[int, KeyCounts], memory: Memory, mode: str) -> Verbatim:
        """The sections by name; none: all."""
        uptime_s = int(machine.wall_s() - self._began_s)
        sections: dict[str, dict[str, object]] = {
            "server": {
                "redis_version": VERSION,
                "redis_mode": mode,
                "zkv_version": zkv.__version__,
                "arch_bits": 64,
                "process_id": os.getpid(),
                "tcp_port": self._port,
                "uptime_in_seconds": uptime_s,
                "uptime_in_days": uptime_s // 86_400,
            },
            "clients": {"connected_clients": self._connections(), "blocked_clients": len(self.blocked)},
            "memory": {
                "used_memory": memory.used_bytes,
                "used_memory_human": _human(memory.used_bytes),
                "used_memory_peak_human": "0B",
                "maxmemory": memory.max_bytes,
                "maxmemory_human": _human(memory.max_bytes),
                "maxmemory_policy": memory.policy,
            },
            "persistence": {"loading": 0, "aof_enabled": 1},
            "stats": {"total_connections_received": self._connections()},
            "replication": {"role": "master", "connected_slaves": 0},
            "cluster": {"cluster_enabled": int(mode == "cluster")},
            "keyspace": {f"db{db}": f"keys={one.keys},expires={one.expiring},avg_ttl=0" for db, one in keys.items()},
        }
        chosen = [
            name for name in sections if not wanted or name in wanted or {"all", "default", "everything"} & wanted
        ]
        blocks = [
            "\r\n".join([f"# {name.capitalize()}", *[f"{key}:{value}" for key, value in sections[name].items()], ""])
            for name in chosen
        ]
        return Verbatim("\r\n".join(blocks))


def _human(size: int) -> str:
    power = min(max(size.bit_length() - 1, 0) // 10, 5)
    return f"{size / 1024**power:.2f}{' KMGTP'[power]}" if power else f"{size}B"
