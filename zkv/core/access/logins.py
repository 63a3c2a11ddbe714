"""The logins in progress at one process. A client proves its password in two steps and gets the token of its user."""

from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

from zkv import limits
from zkv.core.access.rules import AccessRules
from zkv.core.access.scram import LoginRefused, ServerLogin


class LoginStep(NamedTuple):
    """The reply to one message of a login.

    Empty `data` refuses the login. `token` is set after the last step, when the client is logged in as `user`.
    """

    data: bytes
    user: str
    token: bytes = b""


class Logins:
    """Replies to the messages of SCRAM-SHA-256. `nonce` returns a random text."""

    def __init__(self, nonce: Callable[[], str]) -> None:
        self._nonce = nonce
        self._begun: dict[tuple[bytes, int], tuple[ServerLogin, AccessRules, str]] = {}  # with the host

    def receive(self, source: bytes, number: int, data: bytes, rules: AccessRules, host: str = "") -> LoginStep:
        """Answer one message of the login `number` on the connection `source`.

        The first message gets a challenge, even for an unknown user, and a correct proof gets the user's token. An
        invalid message or a wrong proof gets empty `data`. If the password changes between the two steps, the token
        belongs to the old password, and is therefore invalid.
        """
        login, rules, _ = self._begun.pop((source, number), (None, rules, host))
        try:
            if login is not None:
                outcome = login.verify(data)
                return LoginStep(outcome, login.user, rules.token(login.user, login.verifier))
            login = ServerLogin(rules.verifiers, nonce=self._nonce(), secret=rules.policy.secret)
            challenge = login.challenge(data)
        except LoginRefused:
            return LoginStep(b"", login.user if login is not None else "")
        if len(self._begun) >= limits.BEGUN_LOGINS_MAX:
            ((busiest, _count),) = Counter([begun[2] for begun in self._begun.values()]).most_common(1)
            del self._begun[next(key for key, begun in self._begun.items() if begun[2] == busiest)]
        self._begun[source, number] = (login, rules, host)
        return LoginStep(challenge, login.user)
