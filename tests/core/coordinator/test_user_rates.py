"""The rate limit of a user in the access policy."""

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster
from tests.core.coordinator.users import change, cluster
from zkv.core.access.rules import AccessRules, Rate, Right, User
from zkv.core.access.scram import make_verifier
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import access_messages as a

__all__ = ["cluster"]

OLD, NEW = (make_verifier(password, b"salt", 4_096) for password in ("old", "new"))
ANN, LIMIT = a.PutUser(1, "ann", OLD, (), True), a.LimitUser(2, "ann", 5, None)


def test_a_limit_outlasts_new_passwords_and_a_restart(cluster: FakeCluster) -> None:
    change(cluster, ANN, LIMIT, a.LimitUser(3, "ann", None, 7), a.AddPassword(4, "ann", NEW))
    change(cluster, a.RetirePassword(5, "ann", False), a.PutUser(6, "ann", OLD, (), False))
    assert CoordinatorState.load(cluster.rows).access.users[0].rate == Rate(5, 7)
    change(cluster, a.LimitUser(7, "ann", 0, 0))
    assert cluster.state.access.users == (User("ann", (), OLD),)


@pytest.mark.rule(45)
def test_an_administrator_cannot_lift_its_own_limit(cluster: FakeCluster) -> None:
    change(cluster, a.ChangeGrant(9, "root", Right.ADMIN, "*", True), a.PutUser(1, "ann", OLD, ("root",), True), LIMIT)
    cluster.ask(a.UserRequest(AccessRules(cluster.state.access).token("ann"), a.LimitUser(3, "ann", 0, 0)))
    assert "cannot change its own rate limit" in str(cluster.answer_to(3))


def test_clients_and_nodes_get_the_limit(cluster: FakeCluster) -> None:
    *_, answer = change(cluster, ANN, LIMIT, a.PolicyRequest(4))
    assert answer.policy.users[0].rate == Rate(5)
    assert cluster.orders_to("a", a.PolicyAnswer)[-1].policy.users[0].rate == Rate(5)
