"""Validated settings of a node or coordinator. An error names all faults at once."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from math import isfinite
from pathlib import Path
from typing import Final, Literal, get_args

from zkv import limits
from zkv.core.coordinator.nodes.registry import WEIGHT_MAX
from zkv.core.protocol.addresses import invalid_advertise_address, invalid_listen_address, is_wildcard
from zkv.core.protocol.coordinator_group import GROUP_MAX, CoordinatorInfo
from zkv.errors import StartError
from zkv.ids import NodeId
from zkv.server.exposure import exposure_fault

EngineName = Literal["rocksdb", "sqlite", "auto"]
FlushPlace = Literal["thread", "inline"]

_BLOCK_CACHE_BYTES = range(1 << 20, (1 << 40) + 1)
_NAME = re.compile(rf"[A-Za-z0-9_.\-]{{1,{limits.TABLE_NAME_CHARACTERS_MAX}}}")


VARIABLES: Final = {
    option: f"ZKV_{option.upper()}"
    for option in (
        "id",
        "data",
        "listen",
        "publish",
        "group",
        "expect_nodes",
        "join",
        "advertise",
        "nodes",
        "zone",
        "weight",
        "engine",
        "block_cache",
        "flush",
        "lease_reads",
        "metrics",
        "keys",
        "audit_log",
        "accept_plain",
        "config",
    )
}
"""The environment variable of each option of `zkv node` and `zkv coordinator`. The option itself has precedence."""
GATEWAY_VARIABLES: Final = {
    option: f"ZKV_GATEWAY_{option.upper()}"
    for option in (
        *("http", "redis", "redis_cluster", "sentinel", "master_name", "announce", "redeliver", "pipelines_by_shard"),
        *("mongo", "mongos", "advertise", "course", "cache", "id", "temporary_space", "workers"),
    )
}
"""The environment variable of each option that only `zkv gateway` has."""


def without_settings(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the environment without the variables for options of nodes, coordinators and gateways.

    It is for child processes that get all settings as options.
    """
    settings = {*VARIABLES.values(), *GATEWAY_VARIABLES.values()}
    return {name: value for name, value in environment.items() if name not in settings}


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """The options of one node process, as `zkv node` takes them."""

    id: str
    """Its permanent name: 1 to 64 letters, digits, `_`, `.` or `-`."""
    data: Path
    """Its data directory, used by no other process."""
    listen: str
    """HOST:PORT to which clients and peers connect."""
    join: tuple[str, ...]
    """HOST:PORT of each coordinator."""
    advertise: str = ""
    """HOST:PORT at which other hosts reach it. "": `listen`."""
    zone: str = ""
    """Its failure domain. The replicas of a shard are placed in different zones."""
    weight: float = 1.0
    """Its share of a hash table's shards, relative to the weights of the other nodes."""
    engine: EngineName = "auto"
    """The state engine. `auto`: that of the data directory; in a new one RocksDB if it is installed, or else SQLite."""
    flush: FlushPlace = "thread"
    """Where the log is flushed. With `thread`, a slow disk does not delay reads."""
    lease_reads: bool = True
    """Serve linearizable reads by the leader's lease. False: confirm each by a round of heartbeats."""
    metrics: str = ""
    """HOST:PORT of the metrics for Prometheus. "": none."""
    keys: Path | None = None
    """The key file of the cluster's nodes. None: accept every client, without encryption."""
    audit_log: Path | None = None
    """The file for logins, refusals and administrative commands. None: they are not logged."""
    accept_plain: bool = False
    """With keys: also accept connections without, until `zkv keys enforce`."""
    block_cache: int | None = None
    """The bytes of the engine's block cache. None: a share of the memory of the machine or container."""
    watchdog_s: float = 0.0
    """Kill the process if its event loop is stuck this long. 0: never."""
    trusted_network: bool = False
    """Accept connections without keys also at addresses that are not loopback."""

    def validate(self) -> None:
        """Raise StartError with a sentence for each fault, if there is one."""
        faults = [*_name_faults(self.id), *_data_faults(self.data), *_listen_faults("--listen", self.listen)]
        if not self.join:
            faults.append("--join names no coordinator")
        for address in self.join:
            faults += _advertise_faults("--join", address)
        if self.advertise:
            faults += _advertise_faults("--advertise", self.advertise)
        elif is_wildcard(self.listen):
            faults.append(
                f"--listen {self.listen} is a wildcard address: give --advertise an address that other hosts can reach"
            )
        if len(self.zone) > limits.TABLE_NAME_CHARACTERS_MAX:
            faults.append(
                f"--zone has {len(self.zone)} characters: at most {limits.TABLE_NAME_CHARACTERS_MAX} are allowed"
            )
        if not (isfinite(self.weight) and 0 < self.weight <= WEIGHT_MAX):
            faults.append(f"--weight {self.weight} is not above 0 and at most {WEIGHT_MAX:g}")
        if self.block_cache is not None and self.block_cache not in _BLOCK_CACHE_BYTES:
            faults.append(f"--block-cache {self.block_cache} is not between 1MiB and 1024GiB")
        _raise_faults(
            faults
            + _metrics_faults(self.metrics)
            + _option_faults(self.engine, self.flush)
            + _plain_faults(self.keys, accept_plain=self.accept_plain)
            + _exposure_faults(self, self.listen, self.metrics)
        )


@dataclass(frozen=True, slots=True)
class CoordinatorSettings:
    """The options of one coordinator process, as `zkv coordinator` takes them."""

    id: str
    """Its permanent name: 1 to 64 letters, digits, `_`, `.` or `-`."""
    data: Path
    """Its data directory, used by no other process."""
    listen: str
    """HOST:PORT to which nodes and clients connect. The shard map contains it."""
    publish: str
    """HOST:PORT of its broadcast. The shard map contains it."""
    engine: EngineName = "auto"
    """The state engine. `auto`: that of the data directory; in a new one RocksDB if it is installed, or else SQLite."""
    flush: FlushPlace = "thread"
    """Where the log is flushed."""
    group: tuple[CoordinatorInfo, ...] = ()
    """All coordinators, including this one. (): a single coordinator."""
    new_cluster: bool = False
    """Found a cluster at once. Otherwise a coordinator without a map first looks for nodes that have one."""
    expect_nodes: int = 1
    """A new cluster begins only when this many nodes with empty data directories have registered."""
    metrics: str = ""
    """HOST:PORT of the metrics for Prometheus. "": none."""
    keys: Path | None = None
    """The key file of the cluster's nodes. None: accept every client, without encryption."""
    audit_log: Path | None = None
    """The file for logins, refusals and administrative commands. None: they are not logged."""
    accept_plain: bool = False
    """With keys: also accept connections without, until `zkv keys enforce`."""
    watchdog_s: float = 0.0
    """Kill the process if its event loop is stuck this long. 0: never."""
    trusted_network: bool = False
    """Accept connections without keys also at addresses that are not loopback."""

    @property
    def members(self) -> tuple[CoordinatorInfo, ...]:
        """The configured members of the coordinator group: `group`, or only this coordinator if that is empty."""
        return self.group or (CoordinatorInfo(NodeId(self.id), self.listen, self.publish),)

    def validate(self) -> None:
        """Raise StartError with a sentence for each fault, if there is one."""
        faults = [*_name_faults(self.id), *_data_faults(self.data), *_group_faults(self.id, self.group)]
        for option, address in (("--listen", self.listen), ("--publish", self.publish)):
            faults += _listen_faults(option, address) if self.group else _advertise_faults(option, address)
        if self.new_cluster and self.expect_nodes > 1:
            faults.append("--new-cluster waits for no node: give either it or --expect-nodes")
        if self.listen == self.publish:
            faults.append(f"--listen and --publish are both {self.listen}: give each its own port")
        _raise_faults(
            faults
            + _metrics_faults(self.metrics)
            + _option_faults(self.engine, self.flush)
            + _plain_faults(self.keys, accept_plain=self.accept_plain)
            + _exposure_faults(self, self.listen, self.publish, self.metrics)
        )


def parse_group(text: str) -> tuple[CoordinatorInfo, ...]:
    """Parse a coordinator group, `NAME=HOST:PORT/PUBLISHPORT,...`. Raises StartError."""
    members, faults = [], []
    for part in filter(None, (part.strip() for part in text.split(","))):
        name, _, addresses = part.partition("=")
        address, _, port = addresses.partition("/")
        publish = f"{address.rpartition(':')[0]}:{port}"
        is_invalid = invalid_listen_address(address) or invalid_listen_address(publish)
        if is_invalid or not _NAME.fullmatch(name):
            faults.append(f"{part!r} is not NAME=HOST:PORT/PUBLISHPORT")
        members.append(CoordinatorInfo(NodeId(name), address, publish))
    _raise_faults(faults)
    return tuple(members)


def _group_faults(own: str, group: tuple[CoordinatorInfo, ...]) -> list[str]:
    if not group:
        return []
    faults = []
    names = [info.name for info in group]
    if own not in names:
        faults.append(f"--group names {', '.join(names)}, but not this coordinator, {own}")
    if len(set(names)) < len(names) or len({info.address for info in group}) < len(names):
        faults.append("--group names a coordinator twice")
    if len(names) > GROUP_MAX:
        faults.append(f"--group names {len(names)} coordinators: at most {GROUP_MAX} are allowed")
    return faults + [fault for info in group for fault in _advertise_faults("--group", info.address)]


def _raise_faults(faults: list[str]) -> None:
    if faults:
        raise StartError("; ".join(faults))


def _name_faults(name: str) -> list[str]:
    if _NAME.fullmatch(name):
        return []
    return [f"--id {name!r} is not 1 to {limits.TABLE_NAME_CHARACTERS_MAX} letters, digits, `_`, `.` or `-`"]


def _data_faults(data: Path) -> list[str]:
    if data.exists() and not data.is_dir():
        return [f"--data {data} is not a directory"]
    return []


def _listen_faults(option: str, address: str) -> list[str]:
    """Return the fault of an option whose value is no valid address to listen on, or an empty list."""
    reason = invalid_listen_address(address)
    return [] if reason is None else [f"{option} {address!r} {reason}"]


def _advertise_faults(option: str, address: str) -> list[str]:
    """Return the fault of an option whose value is no address that others can connect to, or an empty list."""
    reason = invalid_advertise_address(address)
    return [] if reason is None else [f"{option} {address!r} {reason}"]


def _metrics_faults(address: str) -> list[str]:
    return _listen_faults("--metrics", address) if address else []


def _plain_faults(keys: Path | None, *, accept_plain: bool) -> list[str]:
    return ["--accept-plain needs --keys"] if accept_plain and keys is None else []


def _exposure_faults(settings: NodeSettings | CoordinatorSettings, *addresses: str) -> list[str]:
    open_by = "--accept-plain" if settings.accept_plain else ""
    fault = exposure_fault(addresses, has_keys=settings.keys is not None, open_by=open_by)
    return [fault] if fault and not settings.trusted_network else []


def _option_faults(engine: str, flush: str) -> list[str]:
    faults = []
    if engine not in get_args(EngineName):
        faults.append(f"engine {engine!r} is unknown: choose {' or '.join(get_args(EngineName))}")
    if flush not in get_args(FlushPlace):
        faults.append(f"flush {flush!r} is unknown: choose {' or '.join(get_args(FlushPlace))}")
    return faults
