"""Sends the access policy to each node until the node confirms its version."""

from typing import Final

from zkv.core.access.rules import AccessPolicy
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.message import Message
from zkv.core.protocol.access_messages import PolicyAnswer

RESEND_MS: Final = 500


class PolicyPublisher:
    """Tracks which version of the access policy each connected node has confirmed, and resends to the rest."""

    def __init__(self, liveness: Liveness) -> None:
        self._liveness = liveness
        self._confirmed: dict[bytes, int] = {}
        self._sent_version = 0
        self._send_at_ms = 0

    def confirmed(self, source: bytes, version: int) -> None:
        """Record that the node at the connection `source` has adopted this version of the policy."""
        self._confirmed[source] = version

    def due(self, policy: AccessPolicy) -> list[tuple[bytes, Message]]:
        """Return the policy for each node that has not confirmed it: a new version at once, then every RESEND_MS."""
        now_ms = self._liveness.now_ms
        if policy.version == self._sent_version and now_ms < self._send_at_ms:
            return []
        self._sent_version, self._send_at_ms = policy.version, now_ms + RESEND_MS
        if not policy.version:
            return []
        nodes = self._nodes()
        self._confirmed = {source: version for source, version in self._confirmed.items() if source in nodes}
        return [(source, PolicyAnswer(0, policy)) for source in nodes if self._confirmed.get(source) != policy.version]

    def is_confirmed(self, version: int) -> bool:
        """Whether all connected nodes have adopted this version."""
        return all(self._confirmed.get(source) == version for source in self._nodes())

    def _nodes(self) -> list[bytes]:
        """Return the routing id of each connected node."""
        return [connection.source for connection in self._liveness.connections.values()]
