"""The hash ring of the course, and modulo hashing beside it, without a cluster.

Names and hashes are those of the course, so a student's own ring gives the same numbers.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from hashlib import md5
from typing import Final, NamedTuple

_FIRST_PORT: Final = 5001
_TOKENS: Final = 2**128


def token_of(text: str) -> int:
    """The position of a key or a virtual node on the ring."""
    return int.from_bytes(md5(text.encode(), usedforsecurity=False).digest())


def key_tokens(count: int) -> list[int]:
    """Return the tokens of the keys `user1`, `user2` and so on."""
    return [token_of(f"user{number}") for number in range(1, count + 1)]


def node_names(count: int) -> list[str]:
    """Return the names `node:5001`, `node:5002` and so on."""
    return [f"node:{_FIRST_PORT + number}" for number in range(count)]


class ModelRing:
    """A consistent-hash ring with `virtual_nodes` points for each node.

    A key belongs to the node of the first point at or after its token. Past the last point, the ring wraps around.
    """

    def __init__(self, nodes: Sequence[str], virtual_nodes: int) -> None:
        self.nodes = nodes
        self._points = sorted((token_of(f"{node}:{number}"), node) for node in nodes for number in range(virtual_nodes))
        self._tokens = [token for token, _ in self._points]

    def owner(self, token: int) -> str:
        """Return the node that owns the key with this token."""
        return self._points[bisect_left(self._tokens, token) % len(self._points)][1]

    def counts(self, tokens: Iterable[int]) -> dict[str, int]:
        """The number of these keys on each node."""
        counts = Counter(map(self.owner, tokens))
        return {node: counts[node] for node in self.nodes}

    def arcs(self) -> list[tuple[float, str]]:
        """Return the end of each arc, as a fraction of the circle, and its node. Each begins where the last ends."""
        return [*((token / _TOKENS, node) for token, node in self._points), (1.0, self._points[0][1])]


class Moved(NamedTuple):
    """The keys that change their node when one more joins."""

    to_new_node: int
    between_old_nodes: int


def moved_by_method(tokens: Sequence[int], nodes: int, virtual_nodes: int) -> dict[str, Moved]:
    """Return how many keys move when a node joins `nodes` others, with consistent and with modulo hashing."""
    names = node_names(nodes + 1)

    def moved(before: Callable[[int], str], after: Callable[[int], str]) -> Moved:
        targets = [target for token in tokens if (target := after(token)) != before(token)]
        return Moved(targets.count(names[-1]), len(targets) - targets.count(names[-1]))

    return {
        "consistent": moved(ModelRing(names[:-1], virtual_nodes).owner, ModelRing(names, virtual_nodes).owner),
        "modulo": moved(lambda token: names[token % nodes], lambda token: names[token % (nodes + 1)]),
    }
