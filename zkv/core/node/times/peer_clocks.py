"""Gives a node the cluster's time of day if it has started while no coordinator answers (rule 98).

Otherwise its commits would continue at the last time of their shard, and a stream from a later time would miss them.
A node also asks its peers if a client has received a time that seems too far ahead (rule 95).
"""

from typing import Final, NamedTuple

from zkv.core.cluster_clock import TOLERANCE_S, Reading
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.times.node_clock import NodeClock
from zkv.core.protocol.frames import PeerClock
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.ids import NodeId

_ASK_MS: Final = 100  # the shortest time between two questions about the times of clients
_CONFIRM_MS: Final = 3_000  # a client's time is ignored no earlier than this
_UNCONFIRMED_MAX: Final = 10_000


class _Unconfirmed(NamedTuple):
    """A client's time, with the numbers of the last heartbeat and the last question before it arrived."""

    time: int
    since_ms: int
    heartbeat: int
    question: int


class PeerClocks:
    """Asks the other nodes for the time of day, and answers them."""

    def __init__(self, host: MultiRaft[ShardStateMachine], clock: NodeClock, follower: MapFollower, me: NodeId) -> None:
        self._host = host
        self._clock = clock
        self._follower = follower
        self._me = me
        self._ask_at_ms = 0
        self._unconfirmed: dict[bytes, _Unconfirmed] = {}  # by connection
        self._asked = 0  # the number of the last question
        self._answered: dict[NodeId, int] = {}

    def run(self) -> None:
        """Ask if the time is unknown and a shard keeps changes with times. A cluster on one host has only one clock."""
        shard_map, hosted = self._follower.map, self._host.hosted.values()
        if self._clock.wall_ms or shard_map is None:
            return
        if not any(one.machine is not None and one.machine.times.marks for one in hosted):
            return
        addresses = [*shard_map.coordinators, *[node.address for node in shard_map.nodes.values()]]
        if len({address.rsplit(":", 1)[0] for address in addresses}) == 1 and (own := self._clock.read_own()):
            self._clock.set_time_of_day(int(own.wall_s * 1_000), self._host.now_ms)
            return
        self._ask()

    def awaits(self, origin: bytes, time: int) -> bool:
        """Ask the peers about a client's time that the node has not followed. Return whether the client must wait."""
        now_ms = self._host.now_ms
        first = self._unconfirmed.pop(origin, None)
        if first is None or first.time <= self._clock.highest:
            first = _Unconfirmed(time, now_ms, self._clock.asked, self._asked)
        self._unconfirmed[origin] = first
        if len(self._unconfirmed) > _UNCONFIRMED_MAX:
            del self._unconfirmed[next(iter(self._unconfirmed))]
        must_wait = now_ms < first.since_ms + _CONFIRM_MS or not self._has_answers(first)
        if must_wait and self._ask_at_ms <= now_ms:
            self._ask_at_ms = now_ms + _ASK_MS
            self._ask()
        return must_wait

    def _has_answers(self, time: _Unconfirmed) -> bool:
        """Whether the coordinator, or else each peer, has answered a question that was asked after the time arrived."""
        if time.heartbeat < self._clock.answered <= self._clock.asked:
            return True
        if self._follower.map is None:
            return False
        return all(self._answered.get(node, 0) > time.question for node in self._peers())

    def _peers(self) -> list[NodeId]:
        """Return the other nodes."""
        nodes = [] if self._follower.map is None else list(self._follower.map.nodes)
        return [one for one in nodes if one != self._me]

    def _ask(self) -> None:
        self._asked += 1
        for node in self._peers():
            self._send(node, PeerClock(is_question=True, number=self._asked))

    def receive(self, message: PeerClock, sender: NodeId) -> None:
        """Answer a question. Or take the peer's time of day, or else the own clock if another machine confirms it."""
        clock, own, other = self._clock, self._clock.read_own(), message.clock
        if message.is_question:
            answer = PeerClock(
                is_question=False, wall_ms=clock.wall_ms, clock=own, time=clock.highest, number=message.number
            )
            self._send(sender, answer)
            return
        if message.number <= self._asked:  # or else the question is from before a restart
            self._answered[sender] = message.number
        clock.follow_peer(message.time, message.wall_ms)
        if message.wall_ms > clock.wall_ms and not clock.is_agreed:  # an earlier answer may have been delayed
            clock.set_time_of_day(message.wall_ms, self._host.now_ms)
        elif not clock.wall_ms and own and other and _confirms(other, own):
            clock.set_time_of_day(int(own.wall_s * 1_000), self._host.now_ms)

    def _send(self, node: NodeId, message: PeerClock) -> None:
        shard_map = self._follower.map
        if node != self._me and shard_map is not None and node in shard_map.nodes:
            self._host.effects.messages.setdefault((node, shard_map.nodes[node].incarnation), []).append(message)


def _confirms(other: Reading, own: Reading) -> bool:
    return own.machine != other.machine and abs(own.wall_s - other.wall_s) <= TOLERANCE_S
