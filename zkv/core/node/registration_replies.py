"""What a node does when a coordinator accepts or refuses it."""

from typing import Final

from zkv.core.log_lines import warning
from zkv.core.node.local_map import contains_node
from zkv.core.node.registration import CoordinatorSession
from zkv.core.node.turn_contract import Turn
from zkv.core.protocol import versions
from zkv.core.protocol.messages import Registered, RegisteredAgain
from zkv.core.shardmap.map_follower import MapFollower

_FORMER_COORDINATOR: Final = "a coordinator from before the last recovery answers, and is ignored: stop it"


class RegistrationReplies:
    """Handles the replies to the node's registrations. Log lines and a reason to stop go into the turn's output.

    `is_from_former_group`: a recovery has replaced the coordinator that last accepted the node (rule 84).
    `is_from_refused_release`: the node has refused the protocol of that coordinator (rule 28).
    """

    def __init__(self, session: CoordinatorSession, follower: MapFollower) -> None:
        self.is_from_former_group = self.is_from_refused_release = False
        self._session = session
        self._follower = follower

    def accepted(self, message: Registered | RegisteredAgain, cluster: int, out: Turn) -> int:
        """Follow this coordinator and its map if they fit the node. Return the node's cluster from now on."""
        if cluster and message.cluster != cluster:
            return cluster
        refusal = versions.server_refusal("it", message.protocol, "this node", self._follower.finished)
        self.is_from_refused_release = bool(refusal)
        if refusal:
            self.refused(refusal, out)
            return cluster
        self.is_from_former_group = self._follower.is_superseded(message.map)
        if self.is_from_former_group:
            if self._session.on_refused(_FORMER_COORDINATOR):
                out.events.append(warning(_FORMER_COORDINATOR))
            return cluster
        self._session.on_registered()
        if isinstance(message, Registered):
            self._follower.on_snapshot(message.map)
        else:
            self._follower.on_broadcast(message.map)
        return message.cluster

    def refused(self, reason: str, out: Turn) -> None:
        """Stop the process after a refused registration, or keep serving and warn once for each new reason.

        The process stops if no coordinator has accepted it since its start, or if its shard map lacks this node.
        Otherwise the coordinator may be a foreign one, or may have lost its data directory.
        """
        if not self._session.was_accepted or not contains_node(self._follower.map, self._session.identity):
            out.stop = reason
        elif self._session.on_refused(reason):
            out.events.append(warning(f"registration refused; the node keeps serving: {reason}"))
