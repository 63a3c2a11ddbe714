"""Two passwords during a change: logins and tokens of both, and their end."""

import asyncio
from concurrent.futures import Future
from itertools import count
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import FakeCluster
from tests.core.coordinator.users import change, cluster
from zkv.backup.format import ArchivedAccess
from zkv.backup.users import restore_access
from zkv.core.access.changes import without_secrets
from zkv.core.access.logins import Logins
from zkv.core.access.rules import AccessRules
from zkv.core.access.scram import ClientLogin, LoginRefused, make_verifier
from zkv.core.client.users import requests
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import (
    AddPassword,
    PutUser,
    RetirePassword,
)
from zkv.errors import InvalidRequest
from zkv.gateway.access import logins as gateway

pytestmark = pytest.mark.rule(46)

__all__ = ["cluster"]

OLD, NEW, THIRD = (make_verifier(password, b"salt", 4_096) for password in ("old", "new", "third"))
ANN, ADD = PutUser(1, "ann", OLD, (), True), AddPassword(2, "ann", NEW)


def token_of(password: str, rules: AccessRules) -> bytes:
    """The result of a native login; b"": it is refused."""
    logins, client = Logins(lambda: "server"), ClientLogin("ann", password, nonce="client")
    step = logins.receive(b"c", 1, client.prove(logins.receive(b"c", 1, client.first, rules).data), rules)
    if step.token:
        client.check(step.data)
    return step.token


def rules_of(cluster: FakeCluster) -> AccessRules:
    """By the stored rows."""
    rules = AccessRules(CoordinatorState.load(cluster.rows).access)
    rules.wall_s = lambda: 0.0
    return rules


@pytest.mark.parametrize(
    ("end", "left"),
    [
        (RetirePassword(4, "ann", False), ["", "ann"]),
        (RetirePassword(4, "ann", True), ["ann", ""]),
        (PutUser(4, "ann", THIRD, None, False), ["", ""]),
        (PutUser(4, "ann", None, (), False), ["ann", "ann"]),
    ],
)
def test_logins_and_tokens_last_as_long_as_their_password(cluster: FakeCluster, end: Any, left: list[str]) -> None:
    change(cluster, ANN)
    before = rules_of(cluster)
    assert token_of("new", before) == b""
    assert [type(reply) for reply in change(cluster, ADD, AddPassword(3, "ann", NEW))] == [m.AdminOk] * 2
    during = rules_of(cluster)
    tokens = [token_of("old", during), token_of("new", during)]
    expiring = [before.token_until("ann", 9), during.token_until("ann", 9)]
    assert tokens == [before.token("ann"), during.token("ann")]
    assert [during.user_of(token) for token in tokens + expiring] == ["ann"] * 4
    assert token_of("third", during) == b""
    replies = change(cluster, end, msgspec.structs.replace(end, id=5))
    assert [type(reply) for reply in replies] == [m.AdminOk] * 2
    after = rules_of(cluster)
    assert [after.user_of(token) for token in tokens + expiring] == left * 2
    assert [after.user_of(token_of(password, after)) for password in ("old", "new")] == left


def test_gateway_remembers_neither_a_refusal_of_the_new_password_nor_a_success_of_the_old(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gateway, "FAILED_S", 0)
    logins = gateway.Logins()

    def log_in(password: str) -> gateway.Login | None:
        try:
            return asyncio.run(logins.check("ann", password, rules_of(cluster), "10.0.0.1"))
        except LoginRefused:
            return None

    change(cluster, ANN)
    assert log_in("new") is None
    change(cluster, ADD)
    old, new = log_in("old"), log_in("new")
    assert old is not None
    assert new is not None
    with monkeypatch.context() as patch:
        patch.delattr(gateway, "verifier_of")
        assert (log_in("old"), log_in("new")) == (old, new), "both are known without a check"
    change(cluster, RetirePassword(3, "ann", False))
    assert (old.is_valid(rules_of(cluster)), new.is_valid(rules_of(cluster))) == (False, True)
    assert (log_in("old"), log_in("new")) == (None, new)


def test_third_password_another_salt_and_an_unknown_user_are_refused(cluster: FakeCluster) -> None:
    salted = AddPassword(7, "ann", make_verifier("new", b"other", 4_096))
    replies = change(cluster, ANN, salted, ADD, AddPassword(8, "ann", THIRD), RetirePassword(9, "bob", False))
    assert [reply.what for reply in replies if isinstance(reply, m.AdminError)] == [
        "the password of user ann has changed meanwhile: try again",
        "user ann has two passwords: end one with `zkv user retire`",
        "there is no user bob",
    ]


def test_copy_without_secrets_suffices_to_add_a_password_and_a_backup_restores_both(cluster: FakeCluster) -> None:
    change(cluster, ANN)
    (public,) = without_secrets(cluster.state.access).users
    change(cluster, msgspec.structs.replace(requests.add_password(public, "new").command, id=2))
    (saved,), (public,) = cluster.state.access.users, without_secrets(cluster.state.access).users
    assert [(one.stored_key, one.server_key) for one in public.verifiers] == [(b"", b"")] * 2
    restoring = enumerate(requests.restore_user(saved, is_new=False), 4)
    commands = [msgspec.structs.replace(one.command, id=number) for number, one in restoring]
    change(cluster, PutUser(3, "ann", THIRD, None, False), *commands)
    assert rules_of(cluster).verifiers("ann") == (OLD, NEW)


@pytest.mark.parametrize("is_new", [False, True])
def test_retired_password_is_refused_so_its_tokens_stay_invalid(cluster: FakeCluster, is_new: bool) -> None:
    retired = NEW if is_new else OLD
    change(cluster, ANN, ADD)
    token = rules_of(cluster).token("ann", retired)
    change(cluster, RetirePassword(3, "ann", is_new), AddPassword(4, "ann", THIRD), RetirePassword(5, "ann", False))
    cluster.state.replace_with(CoordinatorState.load(cluster.rows))
    (reply,) = change(cluster, AddPassword(6, "ann", retired))
    assert rules_of(cluster).user_of(token) == ""
    assert isinstance(reply, m.AdminError)
    assert "has retired this password" in reply.what


def test_backup_restores_a_second_password_that_was_retired_since(cluster: FakeCluster) -> None:
    change(cluster, ANN, ADD)
    (saved,) = cluster.state.access.users
    change(cluster, RetirePassword(3, "ann", True))
    numbers = count(4)

    def ask(request: Any) -> Future[None]:
        (reply,), result = change(cluster, msgspec.structs.replace(request.command, id=next(numbers))), Future[None]()
        if isinstance(reply, m.AdminError):
            raise InvalidRequest(reply.what)
        result.set_result(None)
        return result

    client: Any = SimpleNamespace(ask=ask, access_rules=lambda: rules_of(cluster))
    restore_access(client, ArchivedAccess((saved,), ()), replace=True)
    assert rules_of(cluster).verifiers("ann") == (OLD, NEW)
