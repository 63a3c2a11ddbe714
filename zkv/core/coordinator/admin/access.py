"""Logins, requests of users, and the access policy, at one coordinator."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.core.access.changes import without_secrets
from zkv.core.coordinator.admin.audited_commands import AuditedCommands
from zkv.core.coordinator.admin.users import UserRequests
from zkv.core.coordinator.incoming_messages import AccessMessage, ClientMessage
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.nodes.policy_publisher import PolicyPublisher
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import (
    Login,
    PolicyAnswer,
    PolicyRequest,
    UserRequest,
    request_id,
)
from zkv.core.protocol.client_access import ClientAccess
from zkv.core.protocol.coordinator_group import NodeAddresses, NotLeader
from zkv.core.protocol.frames import RequestFrame
from zkv.core.raft.ready import Rng

NAMED_NODES_MAX: Final = 16


class Admission(NamedTuple):
    """The replies to a message, and the request that remains to be handled, with its user."""

    replies: Sequence[Message] = ()
    request: ClientMessage | None = None
    user: str = ""


class CoordinatorAccess:
    """Checks the logins and rights of a coordinator's clients, and sends the access policy to the nodes.

    It decides by the replicated policy. `users` has the pending changes of that policy.
    """

    def __init__(self, state: CoordinatorState, liveness: Liveness, users: UserRequests, rng: Rng) -> None:
        self.clients = ClientAccess(rng, lambda: liveness.now_ms / 1_000)
        self.commands = AuditedCommands(self.clients.record)
        self.publisher = PolicyPublisher(liveness)
        self._state = state
        self._users = users
        users.is_published = self.publisher.is_confirmed

    def receive(self, source: bytes, message: AccessMessage, leader: str | None) -> Admission:
        """Handle a login or a request for the policy, or check the rights for a user's request.

        The result has the replies to send, or the admitted request, which the caller must handle. It has neither if the
        message is ignored or needs no reply.

        `leader` is None if this coordinator answers requests itself. Otherwise it is the leader's address, or "" if
        that is unknown. Except for a Hello or StatsRequest, a follower names the leader, because only the leader knows
        that its policy is the newest one.
        """
        policy = self._state.access
        self.clients.adopt(policy)
        request = message.request if isinstance(message, UserRequest) else message
        if leader is not None and not isinstance(request, m.Hello | m.StatsRequest):
            return Admission(self._replies_of_follower(source, message, leader))
        if isinstance(message, Login):
            return Admission([self.clients.login(source, message)])
        if isinstance(message, PolicyRequest):
            return self._handle_policy_request(source, message)
        if refusals := self.clients.refusals(source, message):
            return Admission(refusals)
        if isinstance(request, PolicyRequest):
            return Admission([PolicyAnswer(request.id, without_secrets(policy))])
        if isinstance(request, RequestFrame | Login):
            return Admission()  # only nodes serve shards
        return Admission((), request, self.clients.rules.user_of(message.token))

    def redirect(self, request: m.MapRequest, leader: str) -> list[Message]:
        """Return the replies of a follower to a request for the map: the leader's address, and those of some nodes.

        The sender can then fetch the map from a node. The caller has checked that the sender may read the map.
        """
        replies: list[Message] = [NotLeader(request_id(request), leader)]
        if request.id:  # 0: from a node
            nodes = sorted(self._state.map.nodes.values(), key=lambda node: (node.state, node.node))
            replies.append(NodeAddresses(tuple([node.address for node in nodes[:NAMED_NODES_MAX]])))
        return replies

    def _replies_of_follower(self, source: bytes, message: AccessMessage, leader: str) -> list[Message]:
        """Return the replies of a coordinator that does not lead: usually, it names the leader.

        While no leader is known, it accepts a correct login, so that the user can learn the addresses of nodes. It
        never refuses a login, because its policy may be outdated.
        """
        if isinstance(message, Login) and not leader:
            reply = self.clients.login(source, message)
            return [NotLeader(message.id, leader) if reply.error else reply]
        if not isinstance(message, UserRequest):
            return [NotLeader(message.id, leader)]
        if isinstance(message.request, m.MapRequest) and self.clients.rules.user_of(message.token):
            return self.redirect(message.request, leader)
        return [NotLeader(request_id(message.request), leader)]

    def _handle_policy_request(self, source: bytes, request: PolicyRequest) -> Admission:
        """Reply with the policy to a client with an administrator's key, or record a node's confirmation (id 0).

        The reply has no policy if the client knows the present version, and no secrets if the cluster has no keys.
        """
        policy = self._state.access
        if not request.id:
            self.publisher.confirmed(source, request.known)
            return Admission()
        if 0 < policy.version == request.known:
            return Admission([PolicyAnswer(request.id, None)])
        return Admission([PolicyAnswer(request.id, policy if self._users.has_keys else without_secrets(policy))])
