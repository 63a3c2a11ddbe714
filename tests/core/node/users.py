"""A policy with one user, and the replies of a node to that user."""

import msgspec

from tests.core.node.three_nodes import CLUSTER, Trio
from zkv.core.access.changes import remove_grant
from zkv.core.access.rules import AccessPolicy, AccessRules, Grant, Right, Role, User
from zkv.core.access.scram import make_verifier
from zkv.core.protocol.access_messages import PolicyAnswer, UserRequest
from zkv.core.protocol.frames import RequestFrame
from zkv.core.shard.commands import Reason, Rejected
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.wire import codec

GRANT = Grant(Right.READ, "default")
POLICY = AccessPolicy(
    version=1,
    secret=b"random",
    users=(User("ann", ("reader",), make_verifier("secret", b"salt", 4_096)),),
    roles=(Role("reader", (GRANT,)),),
    had_users=True,
)
REVOKED = msgspec.structs.replace(remove_grant(POLICY, "reader", GRANT), version=2)
TOKEN = AccessRules(POLICY).token("ann")


def adopt(trio: Trio, name: str, policy: AccessPolicy) -> None:
    trio.machines[name].node.from_coordinator(PolicyAnswer(0, policy))


def answer(trio: Trio, name: str, group: Group, token: bytes = TOKEN) -> GroupReply:
    """The reply to a request of a user at this node."""
    before = len(trio.answers[name])
    trio.machines[name].inbox.append(codec.encode(UserRequest(token, RequestFrame(CLUSTER, 1, (group,)))))
    trio.run(lambda: len(trio.answers[name]) > before)
    return trio.answers[name][before]


def reason_of(reply: GroupReply) -> Reason | None:
    return reply.reason if isinstance(reply, Rejected) else None
