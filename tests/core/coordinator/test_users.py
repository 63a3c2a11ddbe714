"""Changes of users and roles: the replicated policy, its way to the nodes, and the requests that are refused."""

import pytest
from msgspec.structs import replace

from tests.core.coordinator.fake_cluster import CLIENT, FakeCluster, FakeNode
from tests.core.coordinator.lost_map import lose_map
from tests.core.coordinator.users import change, cluster
from zkv import limits
from zkv.core.access.rules import AccessPolicy, AccessRules, Right
from zkv.core.access.scram import ClientLogin, make_verifier
from zkv.core.access.tenant_rights import tenant_grant
from zkv.core.coordinator.admin.users import PUBLISH_MS
from zkv.core.coordinator.state.state import CoordinatorState, decode_command, encode
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import (
    ChangeGrant,
    Login,
    PolicyAnswer,
    PolicyRequest,
    PutUser,
    RemoveUser,
    UserRequest,
)
from zkv.core.protocol.coordinator_group import NodeAddresses, NotLeader

__all__ = ["cluster"]

VERIFIER, OTHER = (make_verifier("secret", salt, 4_096) for salt in (b"one", b"two"))
ANN = PutUser(2, "ann", VERIFIER, (), True)
GRANT = ChangeGrant(1, "reader", Right.READ, "shop*", True)


def test_a_change_is_answered_when_all_nodes_have_it(cluster: FakeCluster) -> None:
    replies = change(cluster, GRANT, ANN, PutUser(3, "ann", None, ("reader",), False))
    assert [type(reply) for reply in replies] == [m.AdminOk] * 3
    policy = cluster.state.access
    assert AccessRules(policy).permits("ann", Right.READ, "shop.orders")
    assert AccessRules(policy).has_users
    for name in "abc":
        last = cluster.orders_to(name, PolicyAnswer)[-1]
        assert isinstance(last, PolicyAnswer)
        assert last.policy == policy


def test_a_silent_node_delays_the_reply_for_a_bounded_time(cluster: FakeCluster) -> None:
    cluster.on_order = lambda node, message: True
    started = cluster.now_ms
    assert [type(reply) for reply in change(cluster, ANN)] == [m.AdminOk]
    assert PUBLISH_MS <= cluster.now_ms - started <= 2 * PUBLISH_MS
    assert len(cluster.orders_to("a", PolicyAnswer)) > 1, "it is sent again"


def test_a_user_keeps_what_a_request_does_not_change_and_can_be_removed(cluster: FakeCluster) -> None:
    change(cluster, GRANT, PutUser(2, "ann", VERIFIER, ("reader",), True), PutUser(3, "ann", OTHER, None, False))
    (user,) = cluster.state.access.users
    assert (user.roles, user.verifier) == (("reader",), OTHER)
    change(cluster, RemoveUser(4, "ann"), ChangeGrant(5, "reader", Right.READ, "shop*", False))
    assert (cluster.state.access.users, cluster.state.access.roles) == ((), ())
    assert AccessRules(cluster.state.access).has_users, "gateways must not serve every client again"


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        (PutUser(9, "ann", OTHER, None, True), "user ann exists"),
        (PutUser(9, "bob", OTHER, None, False), "there is no user bob"),
        (PutUser(9, "bob", OTHER, ("writer",), True), "there is no role writer"),
    ],
)
def test_impossible_changes_are_refused(cluster: FakeCluster, request_: PutUser, reason: str) -> None:
    reply = change(cluster, ANN, request_)[-1]
    assert isinstance(reply, m.AdminError)
    assert (reply.error, reply.effect, reply.what[: len(reason)]) == ("InvalidRequest", 0, reason)


def test_the_policy_has_a_largest_size(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ACCESS_POLICY_BYTES_MAX", 180)
    accepted, refused = change(cluster, ANN, PutUser(3, "bob", OTHER, (), True))
    assert isinstance(accepted, m.AdminOk)
    assert isinstance(refused, m.AdminError)
    assert refused.what.startswith("the users and roles would take")


def test_a_cluster_without_keys_has_no_users(cluster: FakeCluster) -> None:
    cluster.coordinator.requests.users.has_keys = False
    (reply,) = change(cluster, ANN)
    assert isinstance(reply, m.AdminError)
    assert reply.what.startswith("this cluster accepts clients without keys")


def test_only_an_administrators_key_reads_the_secrets(cluster: FakeCluster) -> None:
    change(cluster, GRANT, ANN, ChangeGrant(3, "root", Right.ADMIN, "*", True))
    change(cluster, PutUser(4, "root", OTHER, ("root",), True))
    policy = cluster.state.access
    cluster.ask(PolicyRequest(10))
    assert cluster.answer_to(10) == PolicyAnswer(10, policy)
    cluster.ask(PolicyRequest(11, policy.version))
    assert cluster.answer_to(11) == PolicyAnswer(11, None)
    rules = AccessRules(policy)
    cluster.ask(UserRequest(rules.token("root"), PolicyRequest(12)), CLIENT)
    answer = cluster.answer_to(12)
    assert isinstance(answer, PolicyAnswer)
    assert answer.policy is not None
    assert (answer.policy.secret, {user.verifier.stored_key for user in answer.policy.users}) == (b"", {b""})
    cluster.ask(UserRequest(rules.token("ann"), PolicyRequest(13)), CLIENT)
    assert cluster.answer_to(13) == m.AdminError(
        13, "AccessDeniedError", "user ann has no right to administer the cluster", 0
    )


@pytest.mark.parametrize("leader", ["", "c2:1"])
def test_a_follower_names_the_nodes_only_after_a_login(cluster: FakeCluster, leader: str) -> None:
    change(cluster, ANN)
    receive = cluster.coordinator.access.receive
    for token in (b"", b"wrong"):
        assert receive(CLIENT, UserRequest(token, m.MapRequest(5)), leader).replies == [NotLeader(0, leader)]
    assert len(receive(CLIENT, Login(6, ClientLogin("ann", "wrong", nonce="n").first), leader).replies) == 1
    request = UserRequest(AccessRules(cluster.state.access).token("ann"), m.MapRequest(7))
    assert receive(CLIENT, request, leader).replies == [NotLeader(0, leader), NodeAddresses(("a:1", "b:1", "c:1"))]


@pytest.mark.parametrize("password", ["secret", "perhaps newer"])
def test_without_a_leader_a_coordinator_accepts_a_login_but_refuses_none(cluster: FakeCluster, password: str) -> None:
    receive, login = cluster.coordinator.access.receive, ClientLogin("ann", password, nonce="n")
    assert receive(CLIENT, Login(5, login.first), "").replies == [NotLeader(5, "")], "it knows no users"
    change(cluster, ANN)
    assert receive(CLIENT, Login(6, login.first), "c2:1").replies == [NotLeader(6, "c2:1")]
    (challenge,) = receive(CLIENT, Login(7, login.first), "").replies
    (reply,) = receive(CLIENT, Login(7, login.prove(challenge.data)), "").replies
    if password == "secret":
        assert AccessRules(cluster.state.access).user_of(reply.token) == "ann"
    else:
        assert reply == NotLeader(7, "")


def test_the_policy_survives_a_restart(cluster: FakeCluster) -> None:
    change(cluster, GRANT, ANN)
    assert CoordinatorState.load(cluster.rows).access == cluster.state.access != AccessPolicy()
    assert cluster.commands[-1].access is not None
    assert decode_command(encode(cluster.commands[-1])) == cluster.commands[-1]


def test_a_recovered_map_has_the_newest_policy_of_the_nodes(cluster: FakeCluster) -> None:
    change(cluster, GRANT)
    old = cluster.state.access
    change(cluster, ANN)
    newest = cluster.state.access
    lose_map(cluster)
    answer_map, policies = cluster.on_order, {"a": old, "b": newest}

    def answer(node: FakeNode, message: Message) -> bool:
        if isinstance(message, m.MapRequest) and node.name in policies:
            cluster.coordinator.receive(node.source, PolicyAnswer(0, policies[node.name]))
        return answer_map(node, message)

    cluster.on_order = answer
    cluster.run_until(lambda: cluster.map.version > 0)
    found = cluster.state.access
    assert (found.users, found.roles, found.secret, found.had_users) == (
        newest.users,
        newest.roles,
        newest.secret,
        True,
    )
    assert found.version > newest.version


@pytest.mark.rule(123)
def test_a_right_on_one_tenant_only_reads_and_waits_for_the_finish(cluster: FakeCluster) -> None:
    grant = ChangeGrant(1, "support", Right.READ, tenant_grant("shop", "acme", "0" * 16).pattern, True)
    cluster.state.map.finished = 10
    assert "zkv upgrade finish" in change(cluster, grant)[0].what
    cluster.state.map.finished = 11
    replies = change(cluster, replace(grant, id=2, right=Right.WRITE), replace(grant, id=3))
    assert [type(reply) for reply in replies] == [m.AdminError, m.AdminOk]
