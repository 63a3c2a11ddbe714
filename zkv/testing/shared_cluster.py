"""The cluster that all tests of a pytest run share."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

from zkv.client.client import Client
from zkv.testing.cluster import Cluster

_FIRST_KEY = b"\0"
_REQUEST_S = 60.0


class SharedCluster(Cluster):
    """A cluster that can be emptied between tests."""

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
