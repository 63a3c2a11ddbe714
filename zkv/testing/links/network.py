"""Fault injection for the links between processes, by namespaces or by proxies."""

from collections.abc import Iterable
from typing import Protocol

CLIENTS = "clients"  # all processes but coordinators and nodes, as the end of a link
Link = tuple[str, str]  # (source, target); a cut link drops or delays everything in that direction


class Network(Protocol):
    """The links of one cluster. `heal` undoes all changes, and `close` removes the network."""

    @property
    def name(self) -> str:
        """A description of this kind of network, for the event log."""

    def cut(self, links: Iterable[Link]) -> None:
        """Block these links, each in its own direction only, until `heal`."""

    def slow(self, name: str) -> str:
        """Slow down the links of the process `name` until `heal`. Return a description of the slowdown for the log."""

    def heal(self) -> None:
        """Restore all links that were cut or slowed down."""

    def close(self) -> None:
        """Remove the network."""
