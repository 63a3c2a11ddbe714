"""Sends the requests of snapshots to single nodes. Each is repeated until its reply, which is harmless."""

from collections.abc import Callable
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.client.attempts import NEVER
from zkv.core.client.endpoints import RequestTarget
from zkv.core.client.liveness import LOOK_AGAIN_MS
from zkv.core.client.request import Request
from zkv.core.client.retry_policy import attempt_ms, budget_of, error_for
from zkv.core.client.state import ClientState
from zkv.core.link_waits import transfer_ms, within_timeout
from zkv.core.shard.commands import GROUP_BYTES, OPERATION_BYTES, Reason, Rejected
from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.core.shard.read_views.messages import (
    PauseWrites,
    PinnedGroup,
    ReadPinned,
    ScanPinned,
    SnapshotPage,
)
from zkv.core.shard.read_views.spares import PageAfter, SpareGroup
from zkv.core.shard.request_groups import GroupReply, PinReply
from zkv.core.shardmap.messages import NodeState
from zkv.errors import AccessDeniedError, ZkvError
from zkv.ids import NodeId

_FIRST_ID: Final = 1 << 62  # above the ids of all attempts, with which these share the frames
PAGES_AT_A_TIME: Final = 4  # of one reader, each from another shard
_UNREACHABLE_MS: Final = 20

MakeGroup = Callable[[int, int], PauseWrites | PinnedGroup | SpareGroup]  # gets the id and the remaining time
CallResult = PinReply | ZkvError | str  # the reply, or why there is none
Done = Callable[[CallResult], None]


class _Route(NamedTuple):
    """What the client knows about the way to a pinned shard. If this changes, a request can have been lost."""

    target: RequestTarget | str
    node: NodeState | None
    leader: NodeId

    @property
    def is_direct(self) -> bool:
        return not isinstance(self.target, str) and not self.target.forwarding


class ShardCall:
    """One request of a snapshot to `node`, which `make` builds. `done` gets the outcome.

    If `node` is "", the request goes to the shard's leader, and a rejection ends the call. With `ends_if_down`, it is
    not repeated once the map shows `node` as down, or once `node` has no connection and another node leads the shard.

    A request is not repeated before `patient_ms`, which for a page allows for a slow link, unless its `route` changes.
    """

    __slots__ = (
        "deadline_ms",
        "detail",
        "done",
        "ends_if_down",
        "ends_if_rejected",
        "info",
        "lost",
        "make",
        "next_ms",
        "node",
        "patient_ms",
        "route",
        "sent",
    )

    def __init__(self, info: ShardDescriptor, node: NodeId, make: MakeGroup, done: Done, deadline_ms: int) -> None:
        self.info = info
        self.node = node
        self.make = make
        self.done = done
        self.deadline_ms = deadline_ms
        self.ends_if_rejected = not node
        self.ends_if_down = False
        self.next_ms = 0
        self.lost = 0  # attempts without a reply
        self.detail = ""
        self.sent = ("", 0)  # the address and time of an unanswered request for a page
        self.patient_ms = 0
        self.route: _Route | None = None


class DigestCall(Request[object]):
    """One step of a Verification, whose result is a CallResult. A rejection ends it, and so does `limit_ms`.

    That limit grows with the distance. It sends a message of this `kind`, with `fields` after the budget.
    """

    __slots__ = ("fields", "info", "kind", "limit_ms", "node")

    def __init__(
        self,
        info: ShardDescriptor,
        node: NodeId,
        kind: Callable[..., PauseWrites | PinnedGroup | SpareGroup],
        fields: tuple[object, ...],
        limit_ms: int = NEVER,
    ) -> None:
        super().__init__()
        self.info = info
        self.node = node
        self.kind = kind
        self.fields = fields
        self.limit_ms = limit_ms

    def make(self, number: int, budget_ms: int) -> PauseWrites | PinnedGroup | SpareGroup:
        """Build the message for one attempt."""
        return self.kind(number, self.info.shard, self.info.range_version, budget_ms, *self.fields)


class ShardCalls:
    """The calls of one client that have no reply yet."""

    def __init__(self, state: ClientState) -> None:
        self._map_cache = state.map_cache
        self._endpoints = state.endpoints
        self._liveness = state.liveness
        self._outbox = state.outbox
        self._calls: dict[ShardCall, None] = {}
        self._sent: dict[int, ShardCall] = {}  # by the id of each attempt
        self._next_id = _FIRST_ID

    def next_ms(self) -> int:
        """When `tick` is due."""
        return min([min(call.next_ms, call.deadline_ms) for call in self._calls], default=NEVER)

    def start(self, call: ShardCall, now_ms: int) -> None:
        """Send a request. `call.done` is called by its deadline."""
        self._calls[call] = None
        self._send(call, now_ms)

    def notify(self, info: ShardDescriptor, node: NodeId, make: MakeGroup) -> None:
        """Send one request to `node` that expects no reply. It is dropped if no node can be reached."""
        target = self._target(info, node, 0)
        group = make(self._new_id(), 0)
        if not isinstance(target, str):
            self._outbox.add_group(target, group, GROUP_BYTES)

    def pages_ms(self) -> int:
        """The time that the link may need for the pages that are read at the same time."""
        return transfer_ms(PAGES_AT_A_TIME * limits.SCAN_PAGE_BYTES_MAX, self._endpoints.distance_ms)

    def drop(self, calls: list[ShardCall]) -> None:
        """Cancel these calls: they are not repeated, their replies are ignored, and `done` is not called."""
        for call in calls:
            self._calls.pop(call, None)
        self._sent = {number: call for number, call in self._sent.items() if call in self._calls}

    def connection_lost(self, address: str) -> None:
        """End the long wait for the pages that were to arrive from this address."""
        for call in self._calls:
            if call.sent[0] == address:
                call.patient_ms = 0

    def tick(self, now_ms: int) -> None:
        """Repeat the requests without a reply, and end those that are late."""
        for call in list(self._calls):
            if call.deadline_ms <= now_ms and call in self._calls:
                self._end(call, call.detail or "no reply")
            elif call.next_ms <= now_ms and self._may_be_on_its_way(call, now_ms):
                call.next_ms = now_ms + LOOK_AGAIN_MS
            elif call.next_ms <= now_ms and call in self._calls:
                self._repeat(call, now_ms)

    def receive(self, reply: GroupReply, now_ms: int) -> bool:
        """End the call that this reply answers, or schedule a retry. Returns False if it answers no call."""
        call = self._sent.pop(reply.id, None)
        if call is None:
            return False
        if not isinstance(reply, Rejected):
            if isinstance(reply, PinReply):
                self._end(call, reply)
            return True
        call.sent, call.patient_ms = ("", 0), 0
        if reply.descriptor is not None:
            self._map_cache.learn(reply.descriptor)
        if reply.reason in (Reason.STALE_RANGE, Reason.NO_SHARD):
            self._map_cache.request_refresh(now_ms)
        if reply.reason is Reason.ACCESS_DENIED:
            self._end(call, error_for(AccessDeniedError, reply.detail)(reply.detail))
        elif not call.ends_if_rejected:
            call.detail, call.next_ms = reply.detail, now_ms + max(reply.retry_ms, 1)
        else:
            self._end(call, reply.detail)
        return True

    def _end(self, call: ShardCall, result: CallResult) -> None:
        self.drop([call])
        call.done(result)

    def _may_be_on_its_way(self, call: ShardCall, now_ms: int) -> bool:
        if now_ms >= call.patient_ms:
            return self._liveness.is_transferring(*call.sent, now_ms)
        route = self._route(call, now_ms)
        if call.ends_if_down and route is not None and not route.is_direct:
            self._liveness.check_map(now_ms)
        return route == call.route

    def _route(self, call: ShardCall, now_ms: int) -> _Route | None:
        shard_map = self._map_cache.map
        if shard_map is None:
            return None
        node, leader = shard_map.nodes.get(call.node), leader_of(shard_map.shards.get(call.info.shard))
        return _Route(self._target(call.info, call.node, now_ms), None if node is None else node.state, leader)

    def _repeat(self, call: ShardCall, now_ms: int) -> None:
        if call.ends_if_down and (route := self._route(call, now_ms)) is not None:
            if route.node is NodeState.DOWN or (not route.is_direct and route.leader not in ("", call.node)):
                self._end(call, f"{call.node} is down")
                return
            self._liveness.check_map(now_ms)
        self._send(call, now_ms)

    def _send(self, call: ShardCall, now_ms: int) -> None:
        target = self._target(call.info, call.node, now_ms)
        if isinstance(target, str):
            call.detail, call.next_ms = target, now_ms + _UNREACHABLE_MS
            self._liveness.check_map(now_ms)
            return
        number = self._new_id()
        group = call.make(number, budget_of(call.deadline_ms - now_ms))
        if call.lost:
            call.detail = f"no reply from {target.address}"
        self._sent[number] = call
        key_bytes = sum([len(key) + OPERATION_BYTES for key in group.keys]) if isinstance(group, ReadPinned) else 0
        endpoint = self._endpoints.by_address[target.address]
        self._outbox.add_group(target, group, GROUP_BYTES + key_bytes)
        reply_ms = attempt_ms(endpoint.reply_ms, call.lost)
        call.next_ms = call.patient_ms = now_ms + reply_ms
        if isinstance(group, SnapshotPage | PageAfter | ReadPinned | ScanPinned):
            call.sent = (target.address, now_ms)
            call.patient_ms = now_ms + within_timeout(reply_ms + self.pages_ms(), reply_ms, call.deadline_ms - now_ms)
        if call.ends_if_down:
            call.next_ms = now_ms + LOOK_AGAIN_MS
        if call.next_ms < call.patient_ms:
            call.route = self._route(call, now_ms)
        call.lost += 1

    def _target(self, info: ShardDescriptor, node: NodeId, now_ms: int) -> RequestTarget | str:
        """Return where to send a request for `node`, or a text that says why it cannot be sent.

        An empty `node` means the shard's leader. If `node` is not usable, another node forwards the request.
        """
        shard_map = self._map_cache.map
        nodes = shard_map.nodes if shard_map is not None else {}
        if not node:
            target = self._endpoints.target(info, nodes, now_ms, any_replica=False)
        else:
            known = self._endpoints.use(nodes.get(node), now_ms)
            other = known if known is not None and known.usable else self._endpoints.first_usable("node")
            target = RequestTarget(other.address, other is not known) if other is not None else None
        return "no node can be reached" if target is None else target

    def _new_id(self) -> int:
        self._next_id += 1
        return self._next_id
