"""The mode of each Redis address of a gateway, and its membership among the other gateways."""

import asyncio
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final, NamedTuple

from zkv.client.aio import AsyncClient
from zkv.errors import StartError
from zkv.gateway.listeners import ANY_ADDRESS
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.topology.cluster_slots import ClusterMode
from zkv.gateway.redis.server.topology.members import Members
from zkv.gateway.redis.server.topology.modes import STANDALONE, Address, ByShardMode, Mode
from zkv.gateway.redis.server.topology.sentinel_mode import SentinelMode
from zkv.gateway.service import Listener
from zkv.net import machine

MASTER_NAME: Final = "mymaster"


class Roles(NamedTuple):
    """Which listeners answer as nodes of a Redis Cluster, and which as Sentinels. The others are single servers.

    `announced` has, by port, the address at which clients reach a listener, if that differs from its own.
    `writes_by_shard` has the single servers that commit pipelines shard by shard, as the nodes of a Redis Cluster
    always do.
    """

    cluster: Sequence[Listener] = ()
    sentinels: Sequence[Listener] = ()
    master_names: Sequence[str] = (MASTER_NAME,)
    announced: Mapping[int, Listener] = MappingProxyType({})
    writes_by_shard: Sequence[Listener] = ()


class Listeners:
    """Gives each Redis address of a gateway its mode, and announces it to the other gateways in that mode.

    The constructor raises StartError if clients could not use the addresses.
    """

    def __init__(self, client: AsyncClient, listeners: Sequence[Listener], roles: Roles) -> None:
        self._roles = roles
        self._modes: dict[Listener, Mode] = dict.fromkeys(roles.writes_by_shard, ByShardMode())
        self._nodes = Members(client, ClusterMode.name, limits.CLUSTER_NODE_TTL_S)
        self._sentinels = Members(client, SentinelMode.name, limits.SENTINEL_TTL_S)
        plain = [one for one in listeners if one not in roles.cluster and one not in roles.sentinels]
        if roles.sentinels and not plain:
            raise StartError("a Sentinel has no address to name as the master", advice="give --redis, too")
        for listener in roles.cluster:
            self._add_cluster_node(listener)
        for listener in roles.sentinels:
            self._add_sentinel(listener, self._address(plain[0]))

    def mode_of(self, listener: Listener) -> Mode:
        """The mode of the connections to this address."""
        return self._modes.get(listener, STANDALONE)

    async def start(self) -> None:
        """Announce each Sentinel and cluster address of this gateway, and follow those of the other gateways."""
        await self._nodes.start()
        await self._sentinels.start()

    async def stop(self) -> None:
        """Publish a switch to another master, if there is one, at each Sentinel. Withdraw the announced addresses."""
        for mode in self._modes.values():
            if isinstance(mode, SentinelMode):
                mode.hand_over()
        await asyncio.gather(self._nodes.stop(), self._sentinels.stop())

    def _address(self, listener: Listener) -> Address:
        host, port = self._roles.announced.get(listener.port, listener)
        if host in ANY_ADDRESS:
            advice = f"give --announce {listener.port}=HOST:PORT, as clients reach this gateway"
            raise StartError("clients cannot connect to an address that means all interfaces", advice=advice)
        return Address(host.strip("[]"), port)

    def _add_cluster_node(self, listener: Listener) -> None:
        address = self._address(listener)
        mode = self._modes[listener] = ClusterMode(address, self._nodes.is_current, lambda: machine.monotonic_s())
        self._nodes.add(address, address, mode.set_membership)

    def _add_sentinel(self, listener: Listener, master: Address) -> None:
        address, names = self._address(listener), self._roles.master_names
        mode = self._modes[listener] = SentinelMode(address, master, names, self._sentinels.is_current)
        self._sentinels.add(address, master, mode.set_membership)
