"""The cluster of the fixture `zkv_client` and of `start_local`."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from zkv.client.client import Client
from zkv.testing.cluster import Cluster

_FIRST_KEY = b"\0"
_REQUEST_S = 60.0


class SingleNode(Cluster):
    """A coordinator and one node."""

    def __init__(self, data: Path | None = None) -> None:
        super().__init__(nodes=1, data=data)

    def wait_until_serving(self) -> None:
        """Ask for the first table, for which a new cluster would await further nodes, and block until it serves.

        The shard map must also show the node's present address, because other clients know only the coordinator.
        """

        def is_mapped(client: Client) -> bool:
            shard_map = client.shard_map()
            if any(node.accepts_replicas for node in shard_map.nodes) and not shard_map.tables:
                client.create_table("default", replicas=1, if_not_exists=True)
            return bool(shard_map.tables) and any(node.address in self.addresses() for node in shard_map.nodes)

        self._wait_for_map(is_mapped, _REQUEST_S, "the shard map does not show the node and a table")
        super().wait_until_serving()

    def empty(self, client: Client) -> None:
        """Remove the gateways, and delete the rows of all tables. The tables stay, because creating one is slow.

        Gateways keep their own state in tables, so none may run meanwhile. `client` must know all tables.
        """
        self._end([self._running.pop(name) for name in self._gateways if name in self._running])
        self._paused.difference_update(self._gateways)
        self._gateways.clear()
        delete = partial(client.delete_range, start=_FIRST_KEY, timeout_s=_REQUEST_S)
        with ThreadPoolExecutor() as threads:
            list(threads.map(lambda table: delete(table=table), client.tables()))
