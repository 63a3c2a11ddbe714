"""Connection strings: zkv://USER:PASSWORD@HOST:PORT,HOST:PORT/?keys=FILE. A bare list of addresses is one too."""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, unquote

from zkv.errors import InvalidRequest

SCHEME: Final = "zkv://"
FORM: Final = "zkv://USER:PASSWORD@HOST:PORT,HOST:PORT/?keys=FILE"
_PASSWORD: Final = re.compile(r"(?:[A-Za-z]+://|\A)[^:]*:(?!//)(.+)@", re.DOTALL)
_PASSWORD_WITHOUT_HOST: Final = re.compile(r"[A-Za-z]+://[^:/\[]*:(?!\d+(?:[,/?]|\Z))([^@]+)\Z")


class Credentials(NamedTuple):
    """The user name and password with which a client logs in. An empty password is still missing."""

    user: str
    password: str

    def __repr__(self) -> str:
        return f"Credentials({self.user!r})"  # the password must not get into logs


class Target(NamedTuple):
    """The parts of a connection string: addresses, login and the path of a key file ("": none)."""

    addresses: str
    credentials: Credentials | None = None
    keys: str = ""


def parse_target(text: str) -> Target:
    """Split a connection string into addresses, login and key file. A text without `zkv://` is only addresses.

    Raises InvalidRequest, without any part of a password.
    """
    if not text.startswith(SCHEME):
        return Target(text)
    rest, _, query = text.removeprefix(SCHEME).partition("?")
    login, at, addresses = rest.rpartition("@")
    user, _, password = login.partition(":")
    options = parse_qsl(query, keep_blank_values=True)
    if any(name != "keys" for name, _ in options):
        raise InvalidRequest(f"a connection string has only the option `keys`: its form is {FORM}")
    if at and (not user or ":" in unquote(user)):
        raise InvalidRequest(f"the connection string names no user: its form is {FORM}")
    credentials = Credentials(unquote(user), unquote(password)) if user else None
    return Target(addresses.rstrip("/"), credentials, dict(options).get("keys", ""))


def without_passwords(text: str, given: Iterable[str]) -> str:
    """Return the text with "..." in place of the passwords of the `given` connection strings.

    A text can quote only the part of a password between two commas, so such parts are replaced too.
    """
    for found in filter(None, (_PASSWORD.search(one) or _PASSWORD_WITHOUT_HOST.search(one) for one in given)):
        parts = sorted([found[1], *filter(None, found[1].split(","))], key=len, reverse=True)
        quoted = "|".join([re.escape(one) for part in parts for one in (part, repr(part)[1:-1])])
        text = re.sub(rf"(?<=[:,'\"])(?:{quoted})(?=[@,'\") ]|\Z)", "...", text)
    return text
