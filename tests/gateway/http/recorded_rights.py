"""The recorded status of each HTTP route for each kind of user."""

import re
from pathlib import Path

from zkv.core.access.rules import Right

USERS = {
    "other": (Right.ADMIN, "another"),
    "reader": (Right.READ, "default"),
    "writer": (Right.WRITE, "default"),
    "owner": (Right.ADMIN, "default"),
    "guest": (Right.READ, "*"),
    "editor": (Right.WRITE, "*"),
    "admin": (Right.ADMIN, "*"),
}
_LINES = Path(__file__).with_name("rights.txt").read_text().splitlines()
RECORDED = [[part.strip() for part in line.split("|")] for line in _LINES if not line.startswith("#")]


def filled(route: str) -> str:
    """The request line of a route, with `default` for each variable."""
    return re.sub("{.*?}", "default", route)
