"""What a node knows about the owner of each connection."""

from typing import Final

from zkv.core.load.owner import Owner, printable
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.protocol.load import Introduction

CONNECTIONS_KEPT: Final = 20_000
_GATEWAYS_KEPT: Final = 2_000


class ConnectionOwners:
    """The owners of a node's connections, and of those whose requests other nodes forward.

    A node does not learn which connection has ended. So `known` keeps the most recent CONNECTIONS_KEPT.
    """

    def __init__(self) -> None:
        self.known: dict[bytes, Owner] = {}  # by routing id
        self._gateways: dict[bytes, Owner] = {}  # those that `known` has dropped while they were idle

    def of(self, route: ReplyRoute) -> Owner:
        """Return the owner of the requests with this route. Of a forwarded request, only the user is known."""
        key = _key_of(route)
        owner = self.known.get(key)
        return Owner(client=key) if owner is None else owner

    def opened(self, origin: bytes, host: str) -> None:
        """Note the host of a connection that is not in `known`."""
        self._keep(origin, self._gateways.pop(origin, Owner(host=host, client=origin)))

    def introduced(self, origin: bytes, message: Introduction) -> None:
        """Note what a client says about itself."""
        owner = self.keep_active(origin)
        is_gateway = message.is_gateway and not owner.user
        self._keep(origin, Owner(owner.user, owner.host, printable(message.program), message.client, is_gateway))

    def keep_active(self, origin: bytes) -> Owner:
        """Return the owner of a connection of this node, and make it the last to be forgotten."""
        owner = self.known.get(origin)
        if owner is None:
            return Owner(client=origin)
        self._keep(origin, owner)
        return owner

    def set_user(self, route: ReplyRoute, user: str) -> None:
        """Note the user whose token came with a request."""
        owner = self.of(route)
        if owner.user != user:
            self._keep(_key_of(route), Owner(user, owner.host, owner.program, owner.client))

    def _keep(self, key: bytes, owner: Owner) -> None:
        self.known.pop(key, None)
        self.known[key] = owner
        if len(self.known) > CONNECTIONS_KEPT:
            oldest = next(iter(self.known))
            dropped = self.known.pop(oldest)
            if dropped.is_gateway:
                self._gateways[oldest] = dropped
            if len(self._gateways) > _GATEWAYS_KEPT:
                del self._gateways[next(iter(self._gateways))]


def _key_of(route: ReplyRoute) -> bytes:
    """A client can choose its routing id, but no id is longer than 255 bytes."""
    return route.node.encode().ljust(256) + route.origin if route.node else route.origin
