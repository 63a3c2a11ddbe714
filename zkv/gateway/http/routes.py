"""The declaration of a route: its handler, the right that it needs, and what it accepts."""

from collections.abc import Callable
from enum import Enum
from typing import NamedTuple

from zkv.core.access.rules import Right
from zkv.gateway.http.connection import Answer


class Needs(Enum):
    """What a route needs, if that is not a right on the tables that its handler opens."""

    NO_LOGIN = "no login"
    LOGIN = "a login"  # each user may read the shard map and the status
    READ_CLUSTER = "read on *"
    MANAGE_CLUSTER = "admin on *"


class Route(NamedTuple):
    """`path`: such as /v1/tables/{table}. `handler` gets a Call, then the variable parts of the path as bytes.

    `right`: if it is a Right, the handler can open tables with at most that one. `query`: the parameters of the URL;
    others are refused. `has_versions`: the handler evaluates If-Match and If-None-Match. `takes_incoming`:
    it reads `Request.incoming`.
    """

    method: str
    path: str
    handler: Callable[..., Answer]
    right: Right | Needs
    help: str
    query: tuple[str, ...] = ()
    has_versions: bool = False
    takes_incoming: bool = False

    @property
    def name(self) -> str:
        """The route without the keys in its path, for the audit log."""
        return f"{self.method} {self.path}"
