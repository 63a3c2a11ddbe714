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
    """The declaration of one method on one path, such as GET /v1/tables/{table}.

    - `handler` gets a `Call`, and then the variable parts of the path as bytes.
    - `right`, if it is a `Right`, is the highest right with which the handler can open tables.
    - `query` lists the allowed URL parameters; others are refused.
    - `has_versions` says that the handler evaluates If-Match and If-None-Match.
    - `takes_incoming` says that the handler can read a large body from `Request.incoming`.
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
        """The method and the path template, such as `GET /v1/tables/{table}`, for the audit log."""
        return f"{self.method} {self.path}"
