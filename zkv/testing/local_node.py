"""A durable single node that runs as long as a script or notebook."""

from pathlib import Path
from threading import RLock

from zkv.client import guards
from zkv.client.client import Client
from zkv.client.lazy import follow_started
from zkv.errors import StartError
from zkv.testing.single_node import SingleNode

_open_clients: dict[Path, "LocalClient"] = {}  # in the order of their latest `start_local`
_starting = guards.PerProcess(RLock)


class LocalClient(Client):
    """The `Client` that `start_local` returns. It owns the processes of its node."""

    def __init__(self, cluster: SingleNode) -> None:
        self._cluster, self._owner = cluster, guards.current_process()
        super().__init__(cluster.address)

    @property
    def address(self) -> str:
        """HOST:PORT for other clients and for `zkv --address`. Each start chooses a free port."""
        return self._cluster.address

    def close(self) -> None:
        """Close the connections, and stop the node. The data stays. A forked child only closes its connections."""
        super().close()
        if _open_clients.get(self._cluster.data) is self:
            del _open_clients[self._cluster.data]
            _follow_latest()
        self._cluster.stop()

    def _restart_ended(self) -> None:
        """Start the processes that have ended again at their addresses, so that the client's handles keep working."""
        if self._owner.is_forked_child:
            return
        if ended := [name for name in self._cluster.names if name not in self._cluster.running()]:
            self._cluster.start(*ended)
            self._cluster.wait_until_serving()


def start_local(data: str | Path) -> LocalClient:
    """Start a coordinator and one node that keep their data in the directory `data`, and return a client.

    The processes listen on 127.0.0.1, and end with `close` or with this program. Until then, a further call with the
    same directory returns the same client, and restarts a process that has ended. Raises StartError if another program
    uses the directory, or if it belongs to a cluster of several nodes.

    Apps and other clients without an address use the node of the latest call. If ZKV_ADDRESS was set before, or the
    cluster of `zkv up` is running, they raise InvalidRequest until the program sets ZKV_ADDRESS itself.
    """
    directory = Path(data).expanduser().resolve()
    with _starting():
        if directory in _open_clients:
            _open_clients[directory]._restart_ended()
            _open_clients[directory] = _open_clients.pop(directory)
        elif (directory / "node2").exists():
            advice = "start them with `zkv up --data`, or choose another directory"
            raise StartError(f"{directory} has the data of several nodes", advice=advice)
        else:
            _open_clients[directory] = LocalClient(SingleNode(directory))
        _follow_latest()
        return _open_clients[directory]


def _follow_latest() -> None:
    clients = list(_open_clients.values())
    follow_started(clients[-1].address if clients else None)
