"""Passes the requests of clients to the `RequestService`, unless their frame is refused or their user has no right."""

from collections.abc import Container, Iterable

from zkv.core.message import Message
from zkv.core.node.clients.connection_owners import ConnectionOwners
from zkv.core.node.clients.user_access import LOGGED_OUT, NOT_LOGGED_IN, UserAccess
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.node.refusals import Refusal, frame_refusal
from zkv.core.node.request_service import RequestService
from zkv.core.protocol.access_messages import ClientRequest, Login, UserRequest
from zkv.core.protocol.frames import Forward, RequestFrame, UserForward
from zkv.core.shard.commands import ReadGroup, Values
from zkv.core.shard.read_views.messages import PauseWrites, PinnedRequest
from zkv.core.shard.request_groups import Group
from zkv.core.shardmap.map_follower import MapFollower
from zkv.ids import NodeId

_THIS_NODE = NodeId("")


class ClientFrames:
    """Checks the frames of clients at one node, and submits their request groups.

    `backlogged` has the clients that do not read their replies. Their requests are refused, unless reads of
    theirs are queued: the node then keeps the connection full on purpose, and sends it no further large reply.
    """

    def __init__(
        self,
        service: RequestService,
        follower: MapFollower,
        access: UserAccess,
        owners: ConnectionOwners,
        backlogged: Container[bytes],
    ) -> None:
        self.users: dict[bytes, str] = {}  # of each connection with requests in this turn; `run_turn` clears it
        self._service = service
        self._follower = follower
        self._access = access
        self._owners = owners
        self._backlogged = service.queued.backlogged = backlogged

    def submit(self, frame: RequestFrame, origin: bytes, cluster: int) -> None:
        """Handle a frame of a client that needs no login."""
        refusal = frame_refusal(frame, cluster, backlogged=origin in self._backlogged and not self._has_line(origin))
        route = ReplyRoute(_THIS_NODE, origin)
        if refusal is not None:
            self._refuse(frame.groups, route, refusal)
            return
        for group in frame.groups:
            self._submit(group, route, forward=frame.forwarding)

    def read_by_shortcut(self, frame: RequestFrame, group: ReadGroup, origin: bytes, cluster: int) -> Values | None:
        """Return the reply to `group`, the frame's only request group, or None if the frame needs `submit`."""
        if frame_refusal(frame, cluster, backlogged=origin in self._backlogged) is not None:
            return None
        return self._service.read_by_shortcut(group)

    def submit_for_user(
        self, message: Login | UserRequest, origin: bytes, cluster: int
    ) -> tuple[list[Message], ClientRequest | None]:
        """Handle a message of a client that must log in.

        Returns the replies, and the request itself if it is not for a shard.
        """
        clients = self._access.clients
        if isinstance(message, Login):
            return [clients.login(origin, message)], None
        replies, frame = clients.refusals(origin, message), message.request
        if not isinstance(frame, RequestFrame):
            return replies, None if replies else frame
        user, route = clients.rules.user_of(message.token), ReplyRoute(_THIS_NODE, origin)
        refusal = frame_refusal(frame, cluster, backlogged=origin in self._backlogged and not self._has_line(origin))
        if refusal is not None:
            self._refuse(frame.groups, route, refusal)
        elif not user:
            self._refuse(frame.groups, route, LOGGED_OUT if message.token else NOT_LOGGED_IN)
        else:
            self.users[origin] = user
            self._submit_permitted(frame.groups, route, user, forward=frame.forwarding)
        return replies, None

    def forwarded(self, message: Forward, sender: NodeId) -> None:
        """Handle requests that another node has forwarded. The rights of their user are checked again."""
        route = ReplyRoute(sender, message.origin)
        if isinstance(message, UserForward):
            self._submit_permitted(message.groups, route, message.user, forward=False)
            return
        for group in message.groups:
            self._submit(group, route, forward=False)

    def _submit_permitted(self, groups: Iterable[Group], route: ReplyRoute, user: str, *, forward: bool) -> None:
        self._owners.set_user(route, user)
        for group in groups:
            pinned = self._service.read_views.table_of(group) if isinstance(group, PinnedRequest) else None
            admitted = self._access.admitted(user, group, route.origin, pinned)
            if isinstance(admitted, Refusal):
                self._refuse([group], route, admitted)
            elif isinstance(group, PauseWrites):
                self._service.read_views.masked_table = self._access.masked_table(user)
                self._submit(group, route, forward=forward)
                self._service.read_views.masked_table = None
            else:
                self._submit(admitted, route, forward=forward)

    def _has_line(self, origin: bytes) -> bool:
        return ReplyRoute(_THIS_NODE, origin) in self._service.queued.lines

    def _refuse(self, groups: Iterable[Group], route: ReplyRoute, refusal: Refusal) -> None:
        for group in groups:
            self._service.refuse(group, route, refusal.reason, refusal.detail, retry_ms=refusal.retry_ms)

    def _submit(self, group: Group, route: ReplyRoute, *, forward: bool) -> None:
        shard_map = self._follower.map
        info = shard_map.shards.get(group.shard) if shard_map is not None else None
        self._service.submit(group, route, info, forward=forward)
