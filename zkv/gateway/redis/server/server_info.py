"""Builds the reply of INFO."""

import os
from collections.abc import Mapping, Set, Sized
from typing import Final, NamedTuple

import zkv
from zkv.client.aio import AsyncClient
from zkv.core.shard.key_counts import KeyCounts
from zkv.gateway.connections.connection_limits import host_connections_max
from zkv.gateway.redis.cluster.events.subscriber_feeds import Events, NoEvents
from zkv.gateway.redis.cluster.info_keyspace import Keyspace
from zkv.gateway.redis.cluster.maxmemory import MaxMemory, Memory
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.engine.blocked_clients import BlockedClients
from zkv.gateway.redis.engine.statistics import CommandCounts, Statistics
from zkv.gateway.redis.protocol.replies import Verbatim
from zkv.net import machine

VERSION: Final = "7.4.0"  # of Redis, whose commands the gateway has
Fields = dict[str, object]


class Visible(NamedTuple):
    """The part of INFO that depends on one client's rights and mode. `keys` has only the databases that it may read."""

    keys: Mapping[int, KeyCounts]
    expired: int
    evicted: int
    memory: Memory
    mode: str
    channels: Channels


class ServerInfo:
    """The gateway-wide state behind INFO, CONFIG and ACL, which all sessions share.

    `client` is None for a server without a cluster.
    """

    def __init__(
        self,
        port: int,
        connections: Sized,
        statistics: Statistics,
        blocked: BlockedClients,
        maxmemory: MaxMemory,
        keyspace: Keyspace,
    ) -> None:
        self.keyspace = keyspace
        self.maxmemory = maxmemory
        self.statistics = statistics
        self.events: Events = NoEvents()
        self.client: AsyncClient | None = None
        self._blocked = blocked
        self.peaks: dict[tuple[int, ...], int] = {}  # the most bytes that INFO has shown for some databases
        self._port = port
        self._connections = connections
        self._began_s = machine.wall_s()
        self._run_id = machine.token_bytes(20).hex()

    def text(self, wanted: Set[str], visible: Visible, peak_bytes: int) -> Verbatim:
        """Return the text of INFO with the `wanted` sections."""
        statistics = self.statistics
        sections: dict[str, Fields] = {
            "server": self._server(visible.mode),
            "clients": {
                "connected_clients": len(self._connections),
                "maxclients": host_connections_max(),
                **self._blocked.statistics(),
            },
            "memory": _memory(visible.memory, peak_bytes),
            "persistence": {"loading": 0, "aof_enabled": 1},
            "stats": self._stats(visible),
            "replication": {"role": "master", "connected_slaves": 0},
            "cpu": {"used_cpu_sys": f"{os.times().system:.6f}", "used_cpu_user": f"{os.times().user:.6f}"},
            "commandstats": {f"cmdstat_{name}": _calls(one) for name, one in statistics.commands.items() if name},
            "errorstats": {f"errorstat_{code}": f"count={count}" for code, count in sorted(statistics.errors.items())},
            "cluster": {"cluster_enabled": int(visible.mode == "cluster")},
            "keyspace": {
                f"db{db}": f"keys={one.keys},expires={one.expiring},avg_ttl=0" for db, one in visible.keys.items()
            },
        }
        blocks = [
            "\r\n".join([f"# {_title(name)}", *[f"{key}:{value}" for key, value in fields.items()], ""])
            for name, fields in sections.items()
            if is_wanted(name, wanted)
        ]
        return Verbatim("\r\n".join(blocks))

    def _server(self, mode: str) -> Fields:
        uptime_s = int(machine.wall_s() - self._began_s)
        return {
            "redis_version": VERSION,
            "redis_mode": mode,
            "zkv_version": zkv.__version__,
            "arch_bits": 64,
            "process_id": os.getpid(),
            "run_id": self._run_id,
            "tcp_port": self._port,
            "server_time_usec": int(machine.wall_s() * 1e6),
            "uptime_in_seconds": uptime_s,
            "uptime_in_days": uptime_s // 86_400,
        }

    def _stats(self, visible: Visible) -> Fields:
        statistics, names = self.statistics, visible.channels.names
        return {
            "total_connections_received": statistics.connections,
            "total_commands_processed": sum([one.calls for name, one in statistics.commands.items() if name]),
            "expired_keys": visible.expired,
            "evicted_keys": visible.evicted,
            "keyspace_hits": statistics.hits,
            "keyspace_misses": statistics.misses,
            "pubsub_channels": len(names("subscribe", everywhere=False)),
            "pubsub_patterns": len(names("psubscribe", everywhere=False)),
            "pubsubshard_channels": len(names("ssubscribe", everywhere=False)),
            "total_error_replies": statistics.error_replies,
        }


def is_wanted(section: str, names: Set[str]) -> bool:
    """Whether INFO with these arguments has a section."""
    is_default = section != "commandstats" and (not names or "default" in names)
    return is_default or not names.isdisjoint((section, "all", "everything"))


def _title(section: str) -> str:
    return section.upper() if section == "cpu" else section.capitalize()


def _calls(counts: CommandCounts) -> str:
    times = f"usec={counts.seconds * 1e6:.0f},usec_per_call={counts.seconds * 1e6 / max(counts.calls, 1):.2f}"
    return f"calls={counts.calls},{times},rejected_calls={counts.rejected},failed_calls={counts.failed}"


def _memory(memory: Memory, peak_bytes: int) -> Fields:
    sizes = {"used_memory": memory.used_bytes, "used_memory_peak": peak_bytes, "maxmemory": memory.max_bytes}
    fields: Fields = {}
    for name, size in sizes.items():
        fields |= {name: size, f"{name}_human": _human(size)}
    return fields | {"maxmemory_policy": memory.policy}


def _human(size: int) -> str:
    power = min(max(size.bit_length() - 1, 0) // 10, 5)
    return f"{size / 1024**power:.2f}{' KMGTP'[power]}" if power else f"{size}B"
