"""The rate limit of a user in the access policy, also beside processes of protocol 6."""

import msgspec

from tests.core.coordinator.fake_cluster import FakeCluster
from tests.core.coordinator.users import change, cluster
from zkv.core.access.rules import NO_LIMIT, AccessRules, Rate, Right, User
from zkv.core.access.scram import make_verifier
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import access_messages as a
from zkv.ids import NodeId

__all__ = ["cluster"]

OLD, NEW = (make_verifier(password, b"salt", 4_096) for password in ("old", "new"))
ANN, LIMIT = a.PutUser(1, "ann", OLD, (), True), a.LimitUser(2, "ann", 5, None)


def test_a_limit_outlasts_new_passwords_and_a_restart(cluster: FakeCluster) -> None:
    change(cluster, ANN, LIMIT, a.LimitUser(3, "ann", None, 7), a.AddPassword(4, "ann", NEW))
    change(cluster, a.RetirePassword(5, "ann", False), a.PutUser(6, "ann", OLD, (), False))
    assert CoordinatorState.load(cluster.rows).access.users[0].rate == Rate(5, 7)
    change(cluster, a.LimitUser(7, "ann", 0, 0))
    assert cluster.state.access.users == (User("ann", (), OLD),)


def test_a_stored_limit_keeps_older_coordinators_out(cluster: FakeCluster) -> None:
    change(cluster, ANN)
    assert cluster.state.protocol_needed < 7
    change(cluster, LIMIT)
    assert cluster.state.protocol_needed == 7


def test_an_administrator_cannot_lift_its_own_limit(cluster: FakeCluster) -> None:
    change(cluster, a.ChangeGrant(9, "root", Right.ADMIN, "*", True), a.PutUser(1, "ann", OLD, ("root",), True), LIMIT)
    cluster.ask(a.UserRequest(AccessRules(cluster.state.access).token("ann"), a.LimitUser(3, "ann", 0, 0)))
    assert "cannot change its own rate limit" in str(cluster.answer_to(3))


def test_an_older_client_gets_the_users_in_their_old_encoding(cluster: FakeCluster) -> None:
    *_, old, new = change(cluster, ANN, LIMIT, a.WholePolicyRequest(3), a.RatesPolicyRequest(4))
    assert msgspec.msgpack.encode(old.policy.users) == msgspec.msgpack.encode([["ann", [], OLD]])
    assert new.policy.users[0].rate == Rate(5)


def test_an_older_node_gets_no_limits_and_prevents_new_ones(cluster: FakeCluster) -> None:
    change(cluster, ANN, LIMIT)
    cluster.coordinator.liveness.connections[NodeId("a")].protocol = 6
    _, refused = change(cluster, a.PutUser(3, "ann", NEW, None, False), a.LimitUser(4, "ann", 6, None))
    assert "upgrade all coordinators and nodes first" in str(refused)
    rates = [cluster.orders_to(name, a.PolicyAnswer)[-1].policy.users[0].rate for name in "ab"]
    assert rates == [NO_LIMIT, Rate(5)]
