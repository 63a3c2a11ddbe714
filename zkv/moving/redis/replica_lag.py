"""Decides whether a source that is a replica has the writes of its primary.

A replica answers reads while its link is down, and shows the link as up for a minute after it has fallen silent. It
does not know its lag either. So only the primary can tell what the replica must have.
"""

from collections.abc import Callable, Iterable, Mapping

from zkv.errors import AccessDeniedError, NotPossible, ZkvError
from zkv.moving.redis.connection import Address

Replication = Mapping[str, str]  # the fields of INFO replication
ADVICE = "run it again when that has changed, or name the primary; if the primary is lost, send REPLICAOF NO ONE first"


def is_replica(server: Replication) -> bool:
    """Whether these fields of INFO replication are those of a Redis replica, which follows another server."""
    return server.get("role") == "slave"


def is_detached(server: Replication) -> bool:
    """Whether the server is a replica whose link is down. It can then be loading, and lack any key."""
    return is_replica(server) and server.get("master_link_status") != "up"


class Catching:
    """One wait until replicas have all writes that their primaries had when the wait began.

    `ask` reads INFO replication of a server, and raises ZkvError. `progress` grows whenever a lagging replica has
    applied a write.
    """

    def __init__(self, ask: Callable[[Address], Replication]) -> None:
        self._ask = ask
        self._goals: dict[str, int] = {}  # offsets, by the id of the history in which they count
        self._offsets: dict[Address, int] = {}
        self.progress = 0

    def obstacle(self, servers: Iterable[Address]) -> str | None:
        """Ask the servers once, and describe the first replica that has not caught up with its primary.

        Returns None if all replicas have caught up, or if no server is a replica. Raises ZkvError.
        """
        found = [(address, self._obstacle_of(address)) for address in servers]
        return next((f"the source {_shown(address)} is a replica, and {why}" for address, why in found if why), None)

    def _obstacle_of(self, address: Address) -> str | None:
        replica = self._ask(address)
        if not is_replica(replica):
            return None
        primary = self._primary_of(replica)
        if isinstance(primary, str):
            return primary
        if primary.get("master_replid") != replica["master_replid"]:
            return "the server at the address of its primary has other data"
        offset = int(replica["slave_repl_offset"])
        if offset >= self._goals.setdefault(primary["master_replid"], int(primary["master_repl_offset"])):
            return None
        self.progress += offset > self._offsets.get(address, offset)
        self._offsets[address] = offset
        return "it lacks writes of its primary"

    def _primary_of(self, server: Replication) -> Replication | str:
        """Follow a chain of replicas to the server that takes the writes, and return its INFO replication.

        Returns the reason as a text if a link is down or a server does not reply. Raises NotPossible if a server
        refuses the user.
        """
        passed: set[Address] = set()
        while is_replica(server):
            address = server["master_host"], int(server["master_port"])
            if is_detached(server) or address in passed:
                return f"the link to its primary {_shown(address)} is down"
            passed.add(address)
            try:
                server = self._ask(address)
            except AccessDeniedError as error:  # waiting would only repeat the login
                what = f"the source is a replica, and the same user may not read INFO of its primary {_shown(address)}"
                raise NotPossible(what, advice=ADVICE) from error
            except ZkvError:
                return f"its primary {_shown(address)} does not tell its last write"
        return server


def _shown(address: Address) -> str:
    return "{}:{}".format(*address)
