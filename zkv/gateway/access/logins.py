"""Checks passwords, and limits the failed logins from each client address."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from hashlib import blake2b
from hmac import compare_digest
from secrets import token_bytes, token_urlsafe
from typing import Final, NamedTuple

from zkv.core.access.failed_logins import FailedLogins, network_of
from zkv.core.access.rules import AccessRules
from zkv.core.access.scram import LoginRefused, ServerLogin, Verifier, decoy_verifier, verifier_of
from zkv.core.protocol.audit_events import Outcome
from zkv.gateway import limits
from zkv.gateway.workers.links import Workers
from zkv.net import machine
from zkv.server.audit import AuditLog

FAILED_S: Final = 0.3  # the reply to a failed login is delayed by this time
_THREADS: Final = 2
_RETRY_S: Final = 1.0
_KNOWN_MAX: Final = 10_000  # how many users with a proved password are remembered, and how many wrong attempts


class Login(NamedTuple):
    """A user that has logged in. The login becomes invalid when its password ends or the user is removed.

    `proof` is the stored key of the password's verifier. `expires_s` is the expiry time of the login's token, or 0 if
    the login does not expire.
    """

    user: str
    proof: bytes
    expires_s: int = 0

    def __repr__(self) -> str:
        return f"Login({self.user!r})"  # the proof must not get into logs

    def is_valid(self, rules: AccessRules) -> bool:
        """Whether the user still exists with this password, and the token has not expired."""
        verifiers = rules.verifiers(self.user)
        if not verifiers or self.proof not in (verifiers[0].stored_key, verifiers[-1].stored_key):
            return False
        return not self.expires_s or rules.is_before(self.expires_s)


class LoginPostponed(LoginRefused):
    """The password was not checked; the client may try again after `wait_s`. The error's text is for the client."""

    def __init__(self, what: str, wait_s: float) -> None:
        super().__init__(what)
        self.wait_s = wait_s


class TooManyFailures(LoginPostponed):
    """A login was refused unchecked, because too many logins of this user from this address have failed."""

    def __init__(self, wait_s: float) -> None:
        super().__init__(f"too many failed logins from this address: try again in {wait_s:.0f} s", wait_s)


class _Attempt(NamedTuple):
    """Identifies the attempts that can share one check: the same user and password from the same network.

    `digest` is a hash of the user and the password. `proofs` has the stored keys of the user's verifiers, so that an
    attempt is checked again after a change of the password.
    """

    network: str
    digest: bytes
    proofs: bytes


_Check = asyncio.Future[Verifier | None]


class Logins:
    """Checks the logins of all connections of a gateway, and limits the guessing of passwords.

    A check is slow and runs in a thread, so a password that was right before is remembered and accepted at once. That
    speed would also show at once that a guess is wrong. Hence these invariants:

    - The limit on failures is applied before a password is compared.
    - An attempt counts as a failure until its check has succeeded.
    - A wrong password counts only once. Its repetitions, as from a connection pool with an old password, are no new
      guesses.

    `refusal` says why no login is possible now, or is "". In all methods, `host` is the client's address.
    """

    def __init__(self, audit: AuditLog | None = None, workers: Workers | None = None) -> None:
        self._workers = workers or Workers()
        self._workers.handlers["failed login"] = self._add_failure
        self.refusal = ""
        self.refused = 0  # the number of refused logins since the start of the process
        self._audit = audit
        self._failures = FailedLogins(_now_s)
        self._pool = ThreadPoolExecutor(_THREADS, "logins")  # no other work can delay a login
        self._secret = token_bytes(32)
        self._proved: dict[str, list[tuple[bytes, Login]]] = {}  # by user, with the digests of the last two passwords
        self._wrong: set[_Attempt] = set()
        self._checks: dict[_Attempt, _Check] = {}  # in progress

    async def check(self, user: str, password: str, rules: AccessRules, host: str) -> Login:
        """Check a password and return the login. A wrong password raises LoginRefused after FAILED_S.

        After too many failures, or while no login is possible, this raises LoginPostponed without a check.
        """
        await self._require_below_limit(host, user)
        if len(f"{user}{password}".encode(errors="replace")) > limits.LOGIN_BYTES_MAX:
            self.count_failure(user, host)
        elif login := await self._login(user, password, rules, host):
            self._record("login", user, host)
            return login
        self._refuse(user, host)
        await asyncio.sleep(FAILED_S)
        raise LoginRefused("the user is unknown or the password is wrong")

    def count_failure(self, user: str, host: str) -> None:
        """Count a failed login towards the limit for this user and address, at all workers."""
        self._failures.add(host, user)
        self._tell_failure(user, host)

    def _tell_failure(self, user: str, host: str) -> None:
        self._workers.tell_others("failed login", user.encode(errors="replace"), host)

    async def _add_failure(self, user: bytes, host: str) -> None:
        self._failures.add(host, user.decode())

    def is_limited(self, user: str, host: str) -> bool:
        """Whether logins of the user from this address are refused now."""
        return self._failures.wait_s(host, user) > 0

    def begin_scram(self, rules: AccessRules) -> ServerLogin:
        """Begin a SCRAM login, which `finish_scram` completes."""
        return ServerLogin(rules.verifiers, nonce=token_urlsafe(24), secret=rules.policy.secret)

    async def finish_scram(self, conversation: ServerLogin, proof: bytes, host: str) -> tuple[Login, bytes]:
        """Check the client's SCRAM proof, and return the login and the server's last message.

        A wrong proof counts as a failure, and raises LoginRefused after FAILED_S. After too many failures, or while no
        login is possible, this raises LoginPostponed without a check.
        """
        await self._require_below_limit(host, conversation.user)
        try:
            reply = conversation.verify(proof)
        except LoginRefused as error:
            refusal = error
        else:
            self._record("login", conversation.user, host)
            return Login(conversation.user, conversation.verifier.stored_key), reply
        self.count_failure(conversation.user, host)
        self._refuse(conversation.user, host)
        await asyncio.sleep(FAILED_S)
        raise refusal

    async def _login(self, user: str, password: str, rules: AccessRules, host: str) -> Login | None:
        """Return the login, or None if the user is unknown or the password is wrong. Count a new guess as a failure.

        Concurrent attempts with the same password share one check. Raises LoginPostponed if too many checks wait.
        """
        digest, proved = self._digest(user, password), self._proved.get(user, [])
        for known, login in proved:
            if compare_digest(known, digest) and login.is_valid(rules):
                return login
        found = rules.verifiers(user)
        verifiers = found or (decoy_verifier(user, self._secret),)
        attempt = _Attempt(network_of(host), digest, b"".join([verifier.stored_key for verifier in verifiers]))
        if attempt in self._wrong:
            return None
        check = self._checks.get(attempt)
        if check is None:
            if len(self._checks) >= limits.LOGINS_WAITING_MAX:
                if proved:
                    self.count_failure(user, host)
                raise LoginPostponed("too many logins at the same time: try again in a second", _RETRY_S)
            self._failures.add(host, user)
            check = asyncio.get_running_loop().run_in_executor(self._pool, verifier_of, password, verifiers)
            check.add_done_callback(partial(self._checked, attempt, user, host))
            self._checks[attempt] = check
        verifier = await asyncio.shield(check)
        return Login(user, verifier.stored_key) if verifier is not None and found else None

    def _checked(self, attempt: _Attempt, user: str, host: str, check: _Check) -> None:
        """Remember whether a checked password was right, even if its client has disconnected.

        For a right password, also withdraw the failure that was counted in advance.
        """
        del self._checks[attempt]
        if check.cancelled() or check.exception() is not None:
            return
        for known in (self._proved, self._wrong):
            if len(known) >= _KNOWN_MAX:
                known.clear()
        if (verifier := check.result()) is not None:
            self._failures.withdraw(host, user)
            self._proved[user] = [*self._proved.get(user, [])[-1:], (attempt.digest, Login(user, verifier.stored_key))]
        else:
            self._wrong.add(attempt)
            self._tell_failure(user, host)

    def _refuse(self, user: str, host: str) -> None:
        self.refused += 1
        self._record("login refused", user, host)

    def _record(self, event: str, user: str, host: str) -> None:
        if self._audit is not None:
            self._audit.write(event, user, host, outcome=Outcome.DONE if event == "login" else Outcome.REFUSED)

    async def _require_below_limit(self, host: str, user: str) -> None:
        """Raise LoginPostponed if the user has failed too often from this address, or if no login is possible now.

        Checks in progress count as failures, but may still succeed. So at the limit, this first waits for the checks of
        the same network.
        """
        while (wait_s := self._failures.wait_s(host, user)) and (check := self._last_check(network_of(host))):
            await asyncio.wait([check])
        if self.refusal:
            raise LoginPostponed(self.refusal, _RETRY_S)
        if wait_s:
            self._refuse(user, host)
            raise TooManyFailures(wait_s)

    def _last_check(self, network: str) -> _Check | None:
        return next((check for attempt, check in reversed(self._checks.items()) if attempt.network == network), None)

    def _digest(self, user: str, password: str) -> bytes:
        text = f"{len(user)} {user}{password}".encode(errors="surrogatepass")
        return blake2b(text, key=self._secret, digest_size=16).digest()


def _now_s() -> float:
    return machine.monotonic_s()
