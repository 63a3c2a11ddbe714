"""Detects nodes that send heartbeats but that their peers cannot reach, such as nodes with a wrong address.

The replicas of such a node receive nothing, so the node counts as down.
"""

from collections.abc import Callable, Iterable
from typing import Final

from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.protocol.messages import UnreachablePeers
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import NodeInfo
from zkv.ids import NodeId

REPORT_VALID_MS: Final = 5_000  # nodes repeat their reports every 2 s
_RECONNECT_MS: Final = 4_000  # after the return of a node, its peers reconnect, send a probe, and get its echo
_CHECK_MS: Final = 500
_UNKNOWN: Final = NodeId("")  # a node that receives nothing cannot tell whether its peers are reachable


def describe_unreachable(node: str, address: str, reporters: Iterable[str]) -> str:
    """Return the sentence that names an unreachable node, its address and the nodes that cannot reach it."""
    return f"{node} is not reachable at {address} by {', '.join(reporters)}"


class Reachability:
    """Decides which nodes are unreachable, from the latest report of each node about its peers.

    `update` writes the result to `Liveness.unreachable_since_ms`.
    """

    def __init__(self, liveness: Liveness) -> None:
        self._liveness = liveness
        self._reports: dict[NodeId, tuple[int, UnreachablePeers]] = {}
        self._check_at_ms = 0

    def record(self, report: UnreachablePeers) -> None:
        """Store a node's report of the peers that it cannot reach, in place of its previous one."""
        self._reports[report.node] = (self._liveness.now_ms, report)

    def clear(self) -> None:
        """Forget all reports and which nodes are unreachable, because leadership has begun or ended."""
        self._reports.clear()
        self._liveness.unreachable_since_ms.clear()

    def reporters_by_node(self) -> dict[NodeId, list[NodeId]]:
        """Return the live nodes that cannot reach each live node.

        If two nodes report each other, the one that receives nothing has the wrong address. Its own report is ignored.
        """
        found: dict[NodeId, list[NodeId]] = {}
        for reporter, (_, report) in sorted(self._reports.items()):
            for node in report.peers if self._liveness.is_up(reporter) else ():
                if self._liveness.is_up(node) and (report.hears or not self._blames(node, reporter)):
                    found.setdefault(node, []).append(reporter)
        return found

    def describe(self, info: NodeInfo) -> str:
        """Return why the node counts as down although it sends heartbeats, or ""."""
        if info.node not in self._liveness.unreachable_since_ms:
            return ""
        return describe_unreachable(info.node, info.address, self.reporters_by_node().get(info.node, []))

    def update(self, shards_on: Callable[[NodeId], Iterable[ShardDescriptor]]) -> None:
        """Drop expired reports and update `Liveness.unreachable_since_ms`, at most every _CHECK_MS.

        A node becomes unreachable when all peers that must send to it report it, and stays so until no peer does.
        Their reports must be from at least _RECONNECT_MS after its return, because earlier ones describe its outage.
        A new leader cannot know of an outage, so it counts each registration as a return.
        """
        now_ms, unreachable = self._liveness.now_ms, self._liveness.unreachable_since_ms
        if now_ms < self._check_at_ms or not (self._reports or unreachable):
            return
        self._check_at_ms = now_ms + _CHECK_MS
        self._reports = {
            node: (at_ms, report)
            for node, (at_ms, report) in self._reports.items()
            if now_ms - at_ms <= REPORT_VALID_MS
        }
        by_node = {node: set(found) for node, found in sorted(self.reporters_by_node().items())}
        for node in [node for node in unreachable if not by_node.get(node)]:
            del unreachable[node]
        for node, reporters in by_node.items():
            senders = self._senders(node, shards_on(node)) if node not in unreachable else set()
            from_ms = self._liveness.connections[node].heard_since_ms + _RECONNECT_MS
            if senders and senders <= {one for one in reporters if self._reports[one][0] >= from_ms}:
                unreachable[node] = now_ms

    def _hears(self, node: NodeId) -> bool:
        return node not in self._reports or self._reports[node][1].hears

    def _blames(self, node: NodeId, peer: NodeId) -> bool:
        return node in self._reports and peer in self._reports[node][1].peers

    def _senders(self, node: NodeId, shards: Iterable[ShardDescriptor]) -> set[NodeId]:
        """Return the live peers that send to the node: the leaders of its shards, or the other voters without one.

        A voter that receives nothing itself appears as _UNKNOWN, so that the node is not declared unreachable.
        """
        found: set[NodeId] = set()
        for info in shards:
            leader = info.leader_member()
            if leader is not None and self._liveness.is_up(leader.node):
                found |= {leader.node} - {node}
            else:
                voters = [voter.node for voter in info.membership.voters]
                others = [voter for voter in voters if voter != node and self._liveness.is_up(voter)]
                found |= {voter if self._hears(voter) else _UNKNOWN for voter in others}
        return found
