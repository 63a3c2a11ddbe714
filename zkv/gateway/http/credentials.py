"""The logins of one HTTP connection. Each request has a password (Basic authentication) or a token."""

from base64 import b64decode
from typing import Final

from zkv.core.access.scram import LoginRefused
from zkv.errors import Overloaded
from zkv.gateway.access.access import Access
from zkv.gateway.access.logins import Login, LoginPostponed
from zkv.gateway.http.error_responses import LoginRequired
from zkv.gateway.http.messages import Request

_KEPT_MAX: Final = 16  # a proxy sends the requests of several users
_KEPT_BYTES_MAX: Final = 1024  # of one header


class Credentials:
    """Checks the credentials of one connection's requests, and remembers the passwords that were right.

    A remembered password stays valid on this connection, even while the failures of other clients limit logins.

    Behind a proxy, a guess can arrive on the same connection, and is compared with the remembered passwords despite the
    limit. So another password for the same user makes the connection forget that user's password. While logins are
    limited, it also counts as a failure.
    """

    def __init__(self, access: Access) -> None:
        self._access = access
        self._proved: dict[bytes, Login] = {}  # by the header

    def known(self, request: Request) -> Login | None:
        """Return the login for a token or a remembered password, or None if `check` is needed.

        With None, the connection also forgets the user's remembered password. Raises LoginRequired for an invalid
        token, or if the request has neither a token nor a password.
        """
        header, rules = request.headers.get(b"authorization", b""), self._access.rules
        login = self._proved.get(header)
        if login is not None and login.is_valid(rules):
            return login
        scheme, _, credentials = header.partition(b" ")
        if scheme.lower() == b"bearer":
            return self._of_token(credentials.strip())
        if scheme.lower() != b"basic":
            raise LoginRequired("this gateway serves only users of the cluster")
        user, logins = _user_and_password(header)[0], self._access.logins
        others = {known: login for known, login in self._proved.items() if login.user != user}
        if len(others) < len(self._proved) and logins.is_limited(user, request.host):
            logins.count_failure(user, request.host)
        self._proved = others
        return None

    async def check(self, request: Request) -> Login:
        """Check the Basic password of a request for which `known` gave None, and remember and return the login.

        Raises LoginRequired for a wrong password, and Overloaded if the check is postponed.
        """
        header, host = request.headers[b"authorization"], request.host
        user, password = _user_and_password(header)
        try:
            login = await self._access.logins.check(user, password, self._access.rules, host)
        except LoginPostponed as error:
            raise Overloaded(str(error), retry_ms=int(error.wait_s * 1_000)) from error
        except LoginRefused as error:
            raise LoginRequired(str(error)) from error
        if len(self._proved) >= _KEPT_MAX:
            self._proved.clear()
        if len(header) <= _KEPT_BYTES_MAX:
            self._proved[header] = login
        return login

    def _of_token(self, text: bytes) -> Login:
        rules = self._access.rules
        try:
            token = bytes.fromhex(text.decode("latin-1"))
        except ValueError:
            token = b""
        found = rules.login_of(token)
        if found is None:
            self._access.logins.refused += 1
            raise LoginRequired("the token is invalid: it has expired, or its user was removed or has a new password")
        return Login(found[0], found[1].stored_key, rules.expiry_of(token))


def _user_and_password(header: bytes) -> tuple[str, str]:
    try:
        user, _, password = b64decode(header.partition(b" ")[2].strip(), validate=True).decode().partition(":")
    except ValueError:
        return "", ""
    return user, password
