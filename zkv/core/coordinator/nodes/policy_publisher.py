"""Sends the access policy or the settings to each node until the node confirms its version."""

from typing import Final

from zkv.core.access.rules import AccessPolicy
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.message import Message
from zkv.core.protocol.access_messages import PolicyAnswer

RESEND_MS: Final = 500


class Publisher:
    """Tracks which version of a value each connected node has confirmed."""

    def __init__(self, liveness: Liveness) -> None:
        self._liveness = liveness
        self._confirmed: dict[bytes, int] = {}
        self._sent_version = 0
        self._send_at_ms = 0

    def confirmed(self, source: bytes, version: int) -> None:
        """Record that the node at the connection `source` has adopted this version."""
        self._confirmed[source] = version

    def receivers(self, version: int) -> list[bytes]:
        """Return each node that has not confirmed the version: for a new version at once, then every RESEND_MS."""
        now_ms = self._liveness.now_ms
        if version == self._sent_version and now_ms < self._send_at_ms:
            return []
        self._sent_version, self._send_at_ms = version, now_ms + RESEND_MS
        if not version:
            return []
        nodes = self._nodes()
        self._confirmed = {source: known for source, known in self._confirmed.items() if source in nodes}
        return [source for source in nodes if self._confirmed.get(source) != version]

    def is_confirmed(self, version: int) -> bool:
        """Whether all connected nodes have adopted this version."""
        return all(self._confirmed.get(source) == version for source in self._nodes())

    def _nodes(self) -> list[bytes]:
        """Return the routing id of each connected node."""
        return [one.source for one in self._liveness.connections.values()]


class PolicyPublisher(Publisher):
    """The publisher of the access policy."""

    def due(self, policy: AccessPolicy) -> list[tuple[bytes, Message]]:
        """Return the policy for each node that must get it now."""
        return [(source, PolicyAnswer(0, policy)) for source in self.receivers(policy.version)]
