"""The form of a case, and what it works with."""

from collections.abc import Callable
from typing import NamedTuple

import zkv
from zkv.testing import Cluster


class Site(NamedTuple):
    """All cases share a cluster. Each uses its own `name` for its keys, tables, databases and files."""

    cluster: Cluster
    client: zkv.Client
    name: str


class Case(NamedTuple):
    """`write` does what the user does, and `read` checks what that has stored. Both raise if something is wrong.

    `read` runs again after an upgrade.
    """

    write: Callable[[Site], object]
    read: Callable[[Site], object]


def expect(found: object, wanted: object) -> None:
    """Compare two values, and show both if they differ. pytest does not rewrite the assertions of the cases."""
    assert found == wanted, f"expected {wanted!r}, but found {found!r}"
