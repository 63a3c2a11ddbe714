"""Passes the requests of clients to the `RequestService`, unless their frame is refused or their user has no right."""

from collections.abc import Callable, Container, Iterable

from msgspec.structs import replace

from zkv.core.message import Message
from zkv.core.node.audit.node_audit import NodeAudit
from zkv.core.node.clients.load_meter import LoadMeter
from zkv.core.node.clients.slowed_users import SWEEP_MS, Delayed
from zkv.core.node.clients.user_access import LOGGED_OUT, NOT_LOGGED_IN, UserAccess
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.node.pending_writes import PendingWrites
from zkv.core.node.refusals import Refusal, frame_refusal
from zkv.core.node.request_service import RequestService
from zkv.core.node.times.peer_clocks import PeerClocks
from zkv.core.protocol.access_messages import ClientRequest, Login, UserRequest
from zkv.core.protocol.audit_events import Outcome
from zkv.core.protocol.frames import (
    Forward,
    ForwardReply,
    ReplyFrame,
    RequestFrame,
    TimedForward,
    TimedForwardReply,
    TimedReplyFrame,
    TimedRequestFrame,
    UserForward,
)
from zkv.core.protocol.messages import Hello
from zkv.core.shard.changefeed.messages import Changes, ReadChanges
from zkv.core.shard.changefeed.timed_messages import ReadSelectedChanges
from zkv.core.shard.commands import ReadGroup, Reason
from zkv.core.shard.read_views.messages import PauseWrites, PinnedRequest
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shardmap.map_follower import MapFollower
from zkv.ids import NodeId

_THIS_NODE = NodeId("")
_ABOVE_RATE = Refusal(Reason.OVERLOADED, "the user exceeds its rate limit (see `zkv user list`)", 3 * SWEEP_MS)
_TIME_AHEAD = Refusal(Reason.OVERLOADED, "the node has yet to learn a commit time that the client has seen; retry", 10)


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
        pending: PendingWrites,
        backlogged: Container[bytes],
        peer_clocks: PeerClocks,
    ) -> None:
        self.users: dict[bytes, str] = {}  # of each connection with requests in this turn; `run_turn` clears it
        self.meter: LoadMeter | None = None  # the process sets it
        self.audit: NodeAudit | None = None  # likewise, if it has an audit log
        self._service = service
        self._follower = follower
        self._access = access
        self._pending = pending
        self._clock = pending.clock
        self._peer_clocks = peer_clocks
        self._owners = pending.owners.known
        self._backlogged = service.queued.backlogged = backlogged
        service.reads.changefeeds.admitted_page = self._admitted_page
        pending.has_tenant_rights = self._has_tenant_rights

    def submit(self, frame: RequestFrame, origin: bytes, cluster: int) -> None:
        """Handle a frame of a client that needs no login."""
        refusal = frame_refusal(frame, cluster, backlogged=origin in self._backlogged and not self._has_line(origin))
        route = ReplyRoute(_THIS_NODE, origin)
        if refusal is not None:
            self._refuse(frame.groups, route, refusal)
            return
        if not self._note_times(frame, route):
            frame = self._refuse_ahead(frame, route)
        for group in frame.groups:
            if self.meter is not None:
                self.meter.begin(origin, group)
            self._submit(group, route, forward=frame.forwarding)

    def read_by_shortcut(
        self, frame: RequestFrame, group: ReadGroup | ReadSelectedChanges, origin: bytes, cluster: int
    ) -> GroupReply | None:
        """Return the reply to `group`, the frame's only request group, or None if the frame needs `submit`."""
        if frame_refusal(frame, cluster, backlogged=origin in self._backlogged) is not None:
            return None
        if not self._note_times(frame, (_THIS_NODE, origin)):
            return None
        if self.audit is not None:
            self.audit.note(group, ReplyRoute(_THIS_NODE, origin), "")
        return self._service.read_by_shortcut(group)

    def reply_to(self, frame: RequestFrame, map_version: int, values: GroupReply) -> ReplyFrame:
        """Return the frame for a result of `read_by_shortcut`."""
        if type(frame) is TimedRequestFrame:
            unpromised = frame.read_time if frame.read_time > self._clock.highest else 0
            return TimedReplyFrame(map_version, self._service.me, (values,), self._clock.highest, unpromised)
        return ReplyFrame(map_version, self._service.me, (values,))

    def submit_for_user(
        self, message: Login | UserRequest, origin: bytes, cluster: int, now_ms: int, *, has_waited: bool = False
    ) -> tuple[list[Message], ClientRequest | None]:
        """Handle a message of a client that must log in.

        Returns the replies, and the request itself if it is not for a shard.
        """
        clients = self._access.clients
        if isinstance(message, Login):
            return [clients.login(origin, message)], None
        frame, user = message.request, clients.rules.user_of(message.token)
        # The rights of a valid login's frame are checked for each of its groups.
        replies: list[Message] = [] if user and isinstance(frame, RequestFrame) else clients.refusals(origin, message)
        if not isinstance(frame, RequestFrame):
            return replies, None if replies else frame
        route = ReplyRoute(_THIS_NODE, origin)
        refusal = frame_refusal(frame, cluster, backlogged=origin in self._backlogged and not self._has_line(origin))
        if refusal is not None:
            self._refuse(frame.groups, route, refusal)
        elif not user:
            self._refuse(frame.groups, route, LOGGED_OUT if message.token else NOT_LOGGED_IN)
        else:
            if not self._note_times(frame, route):
                frame = self._refuse_ahead(frame, route)
            self.users[origin] = user
            owner = self._owners.get(origin)
            if owner is None or owner.user != user:
                self._pending.owners.set_user(route, user)
            groups: Iterable[Group] = frame.groups
            slowed = self._access.slowed
            if (user in slowed.paces or user in slowed.lines) and not has_waited:
                groups, excess = slowed.admit(user, origin, message.token, frame, now_ms)
                self._refuse(excess, route, _ABOVE_RATE)
            self._submit_permitted(groups, route, user, forward=frame.forwarding)
        return replies, None

    def resume_delayed(
        self, cluster: int, now_ms: int, answers: list[tuple[bytes, Message]], welcome: Callable[[bytes, Hello], None]
    ) -> bool:
        """Handle one message whose wait for a rate limit is over, with the present rights. False: there is none."""
        due = self._take_delayed(now_ms)
        if due is None:
            return False
        if isinstance(due.message, Hello):
            welcome(due.origin, due.message)
        else:
            replies, _ = self.submit_for_user(due.message, due.origin, cluster, now_ms, has_waited=True)
            answers += [(due.origin, reply) for reply in replies]
        return True

    def _take_delayed(self, now_ms: int) -> Delayed | None:
        """Return the next message whose wait for a rate limit is over.

        If there is none, refuse the requests at their deadline, and send the clients of the others a sign of life.
        """
        due = self._access.slowed.take_due(now_ms)
        if due is not None:
            self._count_delay(due, now_ms, "begun")
            return due
        late, waiting = self._access.slowed.sweep(now_ms)
        for one in late:
            assert one.group is not None, "a Hello has no deadline"
            self._refuse([one.group], ReplyRoute(_THIS_NODE, one.origin), _ABOVE_RATE)
            self._count_delay(one, now_ms, "overloaded")
        for origin in waiting:
            self._pending.answers.setdefault(ReplyRoute(_THIS_NODE, origin), [])
        return None

    def charge_reply(self, origin: bytes, size: int, now_ms: int) -> None:
        """Charge the bytes of a reply to the limit of its user, if there is one."""
        pace = self._access.slowed.paces.get(self._pending.owners.of(ReplyRoute(_THIS_NODE, origin)).user)
        if pace is not None:
            pace.charge(0, size, now_ms / 1_000)

    def _count_delay(self, one: Delayed, now_ms: int, outcome: str) -> None:
        if one.group is not None and self.meter is not None:
            seconds = (now_ms - one.since_ms) / 1_000
            self.meter.tallies[one.origin, one.group.shard].delayed_s += seconds
            self._pending.latencies.add_delayed(seconds, ReplyRoute(_THIS_NODE, one.origin), one.group, outcome)

    def forwarded(self, message: Forward, sender: NodeId) -> None:
        """Handle requests that another node has forwarded. The rights of their user are checked again."""
        route = ReplyRoute(sender, message.origin)
        if isinstance(message, TimedForward):
            self._clock.follow(message.time)
            self._clock.on_request(route, message.time, message.read_time)
        else:
            self._clock.read_times.pop(route, None)
        if isinstance(message, UserForward) and message.user:
            self._pending.owners.set_user(route, message.user)
            self._submit_permitted(message.groups, route, message.user, forward=False)
            return
        for group in message.groups:
            self._submit(group, route, forward=False)

    def pass_on(self, message: ForwardReply) -> None:
        """Queue the replies to forwarded requests for their client."""
        if isinstance(message, TimedForwardReply):
            self._clock.note_unpromised(message.unpromised)
            self._clock.follow(message.time)
        self._pending.answers.setdefault(ReplyRoute(_THIS_NODE, message.origin), []).extend(message.replies)

    def _submit_permitted(self, groups: Iterable[Group], route: ReplyRoute, user: str, *, forward: bool) -> None:
        if self._access.clients.rules.tenant_patterns(user):
            self._service.reads.refusal_of_rows = self._refusal_of_rows
        for group in groups:
            if self.meter is not None and not route.node:
                self.meter.begin(route.origin, group)
            pinned = self._service.read_views.table_of(group) if isinstance(group, PinnedRequest) else None
            admitted = self._access.admitted(user, group, route.origin, pinned)
            if isinstance(admitted, Refusal):
                if self.audit is not None and admitted.reason is Reason.ACCESS_DENIED:
                    self.audit.note(group, route, user, Outcome.REFUSED)
                self._refuse([group], route, admitted)
            elif isinstance(group, PauseWrites):
                self._service.read_views.masked_table = self._access.masked_table(user)
                self._submit(group, route, user, forward=forward)
                self._service.read_views.masked_table = None
            else:
                self._submit(admitted, route, user, forward=forward)

    def _has_tenant_rights(self, route: ReplyRoute) -> bool:
        return bool(self._access.clients.rules.tenant_patterns(self._pending.owners.of(route).user))

    def _refusal_of_rows(self, route: ReplyRoute, group: Group) -> Refusal | None:
        """Check a read again with the rows that it has found: its tenant can have been replaced while it waited."""
        if not self._has_tenant_rights(route):
            return None
        admitted = self._access.admitted(self._pending.owners.of(route).user, group, route.origin)
        return admitted if isinstance(admitted, Refusal) else None

    def _admitted_page(self, route: ReplyRoute, group: ReadChanges, page: Changes) -> Changes | Refusal:
        user = self._pending.owners.of(route).user
        return self._access.admitted_page(user, group, page, route.origin) if user else page

    def _note_times(self, frame: RequestFrame, route: tuple[NodeId, bytes]) -> bool:
        """Return whether the node has reached the time that the client has received."""
        if type(frame) is TimedRequestFrame:
            self._clock.on_request(route, frame.time, frame.read_time)
            return frame.time <= self._clock.highest
        self._clock.read_times.pop(route, None)  # an earlier connection may have had the same id
        return True

    def _refuse_ahead(self, frame: RequestFrame, route: ReplyRoute) -> RequestFrame:
        """Refuse the requests that must wait until a peer confirms the frame's time, and return the rest (rule 95)."""
        assert isinstance(frame, TimedRequestFrame)
        if not self._peer_clocks.awaits(route.origin, frame.time):
            return frame
        must_wait = self._service.times.needs_client_time
        self._refuse(filter(must_wait, frame.groups), route, _TIME_AHEAD)
        return replace(frame, groups=tuple([group for group in frame.groups if not must_wait(group)]))

    def _has_line(self, origin: bytes) -> bool:
        return ReplyRoute(_THIS_NODE, origin) in self._service.queued.lines

    def _refuse(self, groups: Iterable[Group], route: ReplyRoute, refusal: Refusal) -> None:
        for group in groups:
            self._service.refuse(group, route, refusal.reason, refusal.detail, retry_ms=refusal.retry_ms)

    def _submit(self, group: Group, route: ReplyRoute, user: str = "", *, forward: bool) -> None:
        if self.audit is not None:
            self.audit.note(group, route, user)
        shard_map = self._follower.map
        info = shard_map.shards.get(group.shard) if shard_map is not None else None
        self._service.submit(group, route, info, forward=forward)
