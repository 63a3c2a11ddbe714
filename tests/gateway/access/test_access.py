import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.gateway.access.policies import login_of, rules_of
from zkv.core.access import failed_logins
from zkv.core.access.failed_logins import ADDRESS_SHARE, FAILURES_MAX, FORGIVEN_S, KEPT_MAX, FailedLogins
from zkv.core.access.rules import CLUSTER, AccessPolicy, AccessRules, Right
from zkv.core.access.scram import ClientLogin, LoginRefused
from zkv.errors import AccessDeniedError, ClusterReplaced, Unavailable, ZkvError
from zkv.gateway import limits
from zkv.gateway.access import access as module
from zkv.gateway.access import logins
from zkv.gateway.access.access import Access, AccessOptions
from zkv.gateway.access.caller import Caller
from zkv.gateway.access.logins import Login, LoginPostponed, Logins, TooManyFailures
from zkv.server.audit import AuditLog

pytestmark = pytest.mark.rule(49)

WRITER = (Right.WRITE, "shop")


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logins, "FAILED_S", 0.0)
    monkeypatch.setattr(module, "READ_S", 0.0)


def test_rules_are_followed_and_an_outage_changes_nothing(caplog: pytest.LogCaptureFixture) -> None:
    ada = rules_of(1, ada=WRITER)
    outcomes: list[AccessRules | Exception] = [AccessRules(), ada, Unavailable("silent"), Unavailable("silent"), ada]
    outcomes.append(rules_of(2, bob=WRITER))

    async def run() -> list[tuple[int, bool]]:
        seen: list[tuple[int, bool]] = []
        is_over = asyncio.Event()

        async def read() -> AccessRules:
            if len(outcomes) == 1:
                is_over.set()
            outcome = outcomes.pop(0) if len(outcomes) > 1 else outcomes[0]
            if isinstance(outcome, Exception):
                raise outcome
            return outcome

        access = Access(read)
        await access.start()
        access.on_change.append(lambda: seen.append((access.rules.version, access.has_users)))
        assert Caller(access).may(Right.ADMIN, CLUSTER)
        await is_over.wait()
        while len(seen) < 2:
            await asyncio.sleep(0)
        access.stop()
        assert not Caller(access).is_admitted
        return [*seen]

    assert asyncio.run(run()) == [(1, True), (2, True)]
    assert caplog.messages == ["cannot read the users of the cluster, the last known ones apply: silent"]


def test_gateway_needs_the_keys_of_an_administrator() -> None:
    async def without_secrets() -> AccessRules:
        return AccessRules(AccessPolicy(1, had_users=True))

    with pytest.raises(AccessDeniedError, match="but not check their passwords"):
        asyncio.run(Access(without_secrets).start())


def test_login_ends_with_a_new_password() -> None:
    before, after = rules_of(1, ada=WRITER), rules_of(2, ada=WRITER)
    (verifier,) = before.verifiers("ada")
    assert verifier is not None
    login = Login("ada", verifier.stored_key)
    assert login.is_valid(after)  # the same password
    assert not Login("ada", b"of another password").is_valid(after)
    assert str(login) == "Login('ada')"


def test_refusal_names_user_right_and_table() -> None:
    async def run() -> Caller:
        access = Access()
        access.use(rules_of(ada=WRITER))
        return Caller(access, await access.logins.check("ada", "adaada", access.rules, "10.0.0.1"))

    caller = asyncio.run(run())
    caller.require(Right.WRITE, "orders", "shop")
    with pytest.raises(AccessDeniedError, match=r"user 'ada' has no read right on table 'orders' or all tables \(\*\)"):
        caller.require(Right.READ, "orders", CLUSTER)


def test_known_password_is_not_checked_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each request of an HTTP client has the password, and a check takes several milliseconds."""
    rules, checked = rules_of(ada=WRITER), Logins()

    async def run() -> None:
        await checked.check("ada", "adaada", rules, "10.0.0.1")
        monkeypatch.delattr(logins, "verifier_of")
        assert (await checked.check("ada", "adaada", rules, "10.0.0.1")).is_valid(rules)

    asyncio.run(run())


def test_failed_scram_logins_are_counted() -> None:
    rules, checked = rules_of(ada=WRITER), Logins()

    async def log_in(password: str) -> Login:
        client, conversation = ClientLogin("ada", password, nonce="client"), checked.begin_scram(rules)
        proof = client.prove(conversation.challenge(client.first))
        login, reply = await checked.finish_scram(conversation, proof, "10.0.0.1")
        client.check(reply)
        return login

    async def run() -> None:
        assert (await log_in("adaada")).is_valid(rules)
        for _ in range(FAILURES_MAX):
            with pytest.raises(LoginRefused, match="the password is wrong"):
                await log_in("guess")
        with pytest.raises(TooManyFailures, match="too many failed logins from this address"):
            await log_in("adaada")

    asyncio.run(run())


def test_failures_are_forgotten_with_time() -> None:
    now_s = [100.0]
    failures = FailedLogins(lambda: now_s[0])
    for _ in range(FAILURES_MAX):
        assert failures.wait_s("10.0.0.1", "ada") == 0
        failures.add("10.0.0.1", "ada")
    assert failures.wait_s("10.0.0.1", "ada") == pytest.approx(FORGIVEN_S)
    assert failures.wait_s("10.0.0.2", "ada") == failures.wait_s("10.0.0.1", "bob") == 0
    now_s[0] += FORGIVEN_S
    assert failures.wait_s("10.0.0.1", "ada") == 0


def test_an_address_cannot_try_many_users() -> None:
    """Addresses of one IPv6 network count as one."""
    failures = FailedLogins(lambda: 0.0)
    for number in range(FAILURES_MAX * ADDRESS_SHARE):
        failures.add(f"2001:db8::{number:x}", f"user {number}")
    assert failures.wait_s("2001:db8::ffff", "ada") > 0
    assert failures.wait_s("2001:db8:0:1::1", "ada") == failures.wait_s("::ffff:10.0.0.1", "ada") == 0


def test_memory_for_failures_is_bounded() -> None:
    failures = FailedLogins(lambda: 0.0)
    for _ in range(FAILURES_MAX):
        failures.add("10.0.0.1", "ada")
    for number in range(KEPT_MAX):
        failures.add(f"host {number}", "ada")
    assert failures.wait_s("10.0.0.1", "ada") == 0


def test_audit_log_has_logins_refusals_and_administration(tmp_path: Path) -> None:
    audit = AuditLog(path := tmp_path / "audit.log", "gateway")

    async def run() -> None:
        access = Access(None, AccessOptions(audit=audit))
        access.use(rules_of(ada=(Right.ADMIN, "shop")))
        with pytest.raises(LoginRefused):
            await access.logins.check("ada", "secret", access.rules, "10.0.0.1")
        login = await access.logins.check("ada", "adaada", access.rules, "10.0.0.1")
        caller = Caller(access, login, host="10.0.0.1", command="drop")
        caller.require(Right.READ, "shop")
        caller.require(Right.ADMIN, "shop")
        with pytest.raises(AccessDeniedError):
            caller.require(Right.ADMIN, CLUSTER)

    asyncio.run(run())
    audit.close()
    events = [json.loads(line) for line in path.read_text().splitlines()]
    assert {(one["process"], one["user"], one["source"]) for one in events} == {("gateway", "ada", "10.0.0.1")}
    shown = [(one["event"], one.get("command"), one.get("right"), one.get("table")) for one in events]
    assert shown == [
        ("login refused", None, None, None),
        ("login", None, None, None),
        ("command", "drop", "admin", "shop"),
        ("refused", "drop", "admin", "the cluster"),
    ]


@pytest.mark.rule(48)
@pytest.mark.parametrize(
    ("outcome", "reason"),
    [
        (ClusterReplaced("h:1 belongs to another cluster"), "h:1 belongs to another cluster"),
        (AccessDeniedError("unknown key"), "unknown key"),
        (AccessRules(), "have lost the users"),
        (AccessRules(replace(rules_of(9, ada=WRITER).policy, secret=b"other")), "of another cluster"),
        (AccessRules(replace(rules_of(9, ada=WRITER).policy, secret=b"")), "not check their passwords"),
        (rules_of(4, ada=WRITER), "version 4 of the users, after version 5"),
        (KeyError("a bug"), "has stopped reading the users"),
    ],
)
def test_gateway_without_the_rules_of_its_cluster_serves_no_client(
    outcome: AccessRules | Exception, reason: str, caplog: pytest.LogCaptureFixture
) -> None:
    rules = rules_of(5, ada=WRITER)
    outcomes: list[AccessRules | Exception] = [rules]

    async def read() -> AccessRules:
        if isinstance(outcomes[-1], Exception):
            raise outcomes[-1]
        return outcomes[-1]

    async def run() -> None:
        access, changed = Access(read, AccessOptions(serves_anonymous=True)), asyncio.Event()
        callers = [Caller(access), Caller(access, login_of("ada", rules))]

        async def served_after(following: AccessRules | Exception) -> list[bool]:
            changed.clear()
            outcomes.append(following)
            await asyncio.wait_for(changed.wait(), 30)
            return [caller.is_admitted or caller.may(Right.READ, "shop") for caller in callers]

        assert not any(caller.is_admitted for caller in callers)
        await access.start()
        access.on_change.append(changed.set)
        assert await served_after(outcome) == [False, False]
        with pytest.raises(ZkvError, match=f"serves no client: .*{reason}"):
            callers[1].require(Right.READ, "shop")
        with pytest.raises(LoginPostponed, match=reason):
            await access.logins.check("ada", "adaada", access.rules, "10.0.0.1")
        if not isinstance(outcome, KeyError):
            assert await served_after(rules) == [True, True]

    asyncio.run(run())
    assert [reason in line for line in caplog.messages] == [True]


def test_gateway_that_requires_users_serves_no_client_until_the_first_one() -> None:
    access, rules = Access(None, AccessOptions(requires_users=True)), rules_of(2, ada=WRITER)
    callers = [Caller(access), Caller(access, login_of("ada", rules))]
    access.use(rules_of())
    assert [caller.is_admitted or caller.may(Right.READ, "shop") for caller in callers] == [False, False]
    with pytest.raises(Unavailable, match="has no user"):
        access.require_rules()
    access.use(rules)
    assert [caller.is_admitted or caller.may(Right.READ, "shop") for caller in callers] == [False, True]


def test_attempts_count_before_their_check_and_before_the_cache() -> None:
    rules, checked = rules_of(ada=WRITER), Logins()

    async def outcomes(*passwords: str) -> list[type]:
        attempts = [checked.check("ada", password, rules, "10.0.0.1") for password in passwords]
        return [type(one) for one in await asyncio.gather(*attempts, return_exceptions=True)]

    assert asyncio.run(outcomes(*["adaada"] * 100)) == [Login] * 100
    guesses = map(str, range(FAILURES_MAX))
    assert asyncio.run(outcomes(*guesses, "adaada")) == [LoginRefused] * FAILURES_MAX + [TooManyFailures]


def test_logins_have_their_own_threads_and_a_bounded_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOGINS_WAITING_MAX", 2)
    rules, checked, is_over = rules_of(ada=WRITER, bob=WRITER, cy=WRITER), Logins(), threading.Event()

    async def run() -> list[type]:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))
        loop.run_in_executor(None, is_over.wait)
        attempts = [checked.check(user, user * 2, rules, "10.0.0.1") for user in ("ada", "bob", "cy")]
        try:
            return [type(one) for one in await asyncio.wait_for(asyncio.gather(*attempts, return_exceptions=True), 30)]
        finally:
            is_over.set()

    assert asyncio.run(run()) == [Login, Login, LoginPostponed]


def outcomes_of(checked: Logins, rules: AccessRules, attempts: list[tuple[str, str]]) -> list[type]:
    """Log in with these users and passwords at the same time, from one address."""

    async def run() -> list[type]:
        checks = [checked.check(user, password, rules, "10.0.0.1") for user, password in attempts]
        return [type(one) for one in await asyncio.gather(*checks, return_exceptions=True)]

    return asyncio.run(run())


def test_a_pool_with_one_wrong_password_stops_no_other_client() -> None:
    rules, checked = rules_of(ada=WRITER, bob=WRITER), Logins()
    for _ in range(FAILURES_MAX + 1):
        assert outcomes_of(checked, rules, [("ada", "old")] * 200) == [LoginRefused] * 200
    assert outcomes_of(checked, rules, [("ada", "adaada"), ("bob", "bobbob")]) == [Login, Login]


def test_a_wrong_password_is_checked_again_after_a_change() -> None:
    checked = Logins()
    assert outcomes_of(checked, rules_of(bob=WRITER), [("ada", "adaada")]) == [LoginRefused]
    assert outcomes_of(checked, rules_of(2, ada=WRITER), [("ada", "adaada")]) == [Login]


def test_checks_in_progress_refuse_no_right_password(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failed_logins, "ADDRESS_SHARE", 1)
    monkeypatch.setattr(failed_logins, "FAILURES_MAX", 3)
    names = [f"user{number}" for number in range(8)]
    rules, checked = rules_of(1, **dict.fromkeys(names, WRITER)), Logins()
    assert outcomes_of(checked, rules, [("user0", "a"), ("user0", "b")]) == [LoginRefused] * 2
    assert outcomes_of(checked, rules, [(name, name * 2) for name in names] * 3) == [Login] * 24
