"""Writes and reads the checker's rows through `/put` and `/get`, which both programs of the course have."""

import secrets
from collections.abc import Sequence
from itertools import cycle, product
from typing import Any, Final

import msgspec

from zkv.lab.course.servers import Servers, StepFailed

# In key order. They fall into several ranges, whether the borders are letters or numbered users.
KEYS: Final = tuple(sorted([*(f"{first}key" for first in "acegikmoqswz"), *(f"user{n}50" for n in range(10))]))


class _Value(msgspec.Struct):
    value: Any


class Rows:
    """The rows that the nodes must have. Each check raises StepFailed."""

    def __init__(self, servers: Servers, nodes: list[int]) -> None:
        self._servers = servers
        self._nodes = nodes
        self._values: dict[str, str] = {}

    def check_nodes(self) -> None:
        """Check that each node answers, and is not part of a zkv cluster, whose data the steps would change."""
        for node in self._nodes:
            if {"key_distribution", "distribution", "keys"} <= self._servers.get(node, "/status").parse(dict).keys():
                raise StepFailed(f"Port {node} belongs to zkv itself.", "Stop `zkv up`, and start your own servers.")

    def write(self, nodes: list[int]) -> None:
        """Write each key through one of the nodes. The values are new, so rows of an earlier run pass no check."""
        for key, node in zip(KEYS, cycle(nodes)):
            self._values[key] = secrets.token_hex(4)
            self._servers.post(node, "/put", key=key, value=self._values[key])

    def read(self, node: int, key: str, route: str = "get") -> object:
        """Return the value that the node answers, or None if it does not find the key."""
        reply = self._servers.get(node, f"/{route}/{key}")
        if reply.status == 404:
            reply.parse(dict, 404)
            return None
        return reply.parse(_Value).value

    def expect(self, nodes: list[int], advice: str, keys: Sequence[str] = KEYS) -> None:
        """Check that each of the nodes returns the last value of each key."""
        for node, key in product(nodes, keys):
            value = self.read(node, key)
            if value is None:
                raise StepFailed(f"The key {key!r} was stored, but is not found through node {node}.", advice)
            if value != self._values[key]:
                raise StepFailed(f"Node {node} returns {value!r:.60} for {key!r}, not {self._values[key]!r}.", advice)

    def check_missing_key(self) -> None:
        """Check the reply of each node for a key that was never written."""
        for node in self._nodes:
            reply = self._servers.get(node, "/get/missingkey")
            if reply.status == 200:
                raise StepFailed(
                    f"{reply.request} answered 200 for a key that was never stored.",
                    "Answer 404. A node that forwards a request must also pass on the status of the reply.",
                )
            reply.parse(dict, 404)

    def check_overwrite(self) -> None:
        """Write each key again through another node, and check that no node returns the old value."""
        self.write([*self._nodes[1:], self._nodes[0]])
        self.expect(self._nodes, "A second /put must replace the value, also in each copy that another node keeps.")
