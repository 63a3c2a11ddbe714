"""The owner of a connection to a node or gateway."""

from typing import Final, NamedTuple

NAME_CHARACTERS_MAX: Final = 100


class Owner(NamedTuple):
    """Who sends the requests of a connection. An empty field is unknown.

    - `user` is proved by a login. It is empty with an administrator's key, and in a cluster without users.
    - `host` is the address from which the connection comes.
    - `program` is the name that the client gives itself, as `printable` returns it.
    - `client` is the same for all connections of one client, as far as the client says so.
    - `is_gateway`: the client is a gateway, which acts for its own clients. A user cannot claim that.
    """

    user: str = ""
    host: str = ""
    program: str = ""
    client: bytes = b""
    is_gateway: bool = False


def printable(name: str) -> str:
    """Return the start of a name that a client has chosen, with "?" for each line end or other control character."""
    name = name[:NAME_CHARACTERS_MAX]
    return name if name.isprintable() else "".join([one if one.isprintable() else "?" for one in name])
