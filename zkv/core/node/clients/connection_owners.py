"""What a node knows about the owner of each connection."""

from typing import Final

from zkv.core.load.owner import Owner
from zkv.core.node.pending_requests import ReplyRoute

CONNECTIONS_KEPT: Final = 20_000


class ConnectionOwners:
    """The owners of a node's connections, and of those whose requests other nodes forward.

    A node does not learn which connection has ended. So `known` keeps the most recent CONNECTIONS_KEPT.
    """

    def __init__(self) -> None:
        self.known: dict[bytes, Owner] = {}  # by routing id

    def of(self, route: ReplyRoute) -> Owner:
        """Return the owner of the requests with this route. Of a forwarded request, only the user is known."""
        key = _key_of(route)
        owner = self.known.get(key)
        return Owner(client=key) if owner is None else owner

    def opened(self, origin: bytes, host: str) -> None:
        """Note the host of a connection that is not in `known`."""
        self._keep(origin, Owner(host=host, client=origin))

    def set_user(self, route: ReplyRoute, user: str) -> None:
        """Note the user whose token came with a request."""
        owner = self.of(route)
        if owner.user != user:
            self._keep(_key_of(route), Owner(user, owner.host, owner.program, owner.client))

    def _keep(self, key: bytes, owner: Owner) -> None:
        self.known.pop(key, None)
        self.known[key] = owner
        if len(self.known) > CONNECTIONS_KEPT:
            del self.known[next(iter(self.known))]


def _key_of(route: ReplyRoute) -> bytes:
    """A client can choose its routing id, but no id is longer than 255 bytes."""
    return route.node.encode().ljust(256) + route.origin if route.node else route.origin
