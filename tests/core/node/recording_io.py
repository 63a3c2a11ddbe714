"""The I/O of a node as a list of the steps of a turn."""

from collections.abc import Mapping, Sequence

from zkv.core.message import Message
from zkv.core.multiraft.link_monitor import BULK_LINK
from zkv.core.multiraft.turn_state import Effects, PeerAddress
from zkv.core.node.node_io import Received
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.protocol.frames import PeerMessage
from zkv.core.protocol.messages import StatsRequest

CLIENT = b"client"


class RecordingIo:
    """Records the steps of a turn. It is the store, too. `flushes`: the results of `flushed`."""

    def __init__(self, *flushes: bool) -> None:
        self.steps: list[str] = []
        self.more = 0  # calls of `receive` that return further messages
        self.holds_back = False
        self._flushes = list(flushes)

    @property
    def store(self) -> "RecordingIo":
        return self

    def receive(self) -> Received:
        self.steps.append("receive")
        self.more -= 1
        return [(CLIENT, StatsRequest(1))], [], []

    def has_more(self) -> bool:
        return self.more > 0

    def now_ms(self) -> int:
        self.steps.append("clock")
        return 10

    def conditions(self) -> NodeConditions:
        return NodeConditions()

    def flushed(self) -> bool:
        return bool(self._flushes) and self._flushes.pop(0)

    def writes_at_once(self, now_ms: int) -> bool:
        return not self.holds_back

    def write(self, effects: Effects, now_ms: int) -> None:
        self.steps.append("write")

    def apply(self, effects: Effects) -> None:
        self.steps.append("apply")

    def reply(self, client: bytes, message: Message) -> None:
        self.steps.append("reply")

    def send_to_peers(self, messages: Mapping[PeerAddress, list[PeerMessage]], link: int) -> None:
        self.steps.append("send snapshots" if link == BULK_LINK else "send messages")

    def send_to_coordinator(self, messages: Sequence[Message]) -> None:
        self.steps.append("report")

    def log(self, events: Sequence[str]) -> None:
        pass

    def refused(self, reason: str) -> None:
        raise AssertionError(reason)

    def follow_map(self) -> None:
        self.steps.append("follow map")

    def replies_sent(self) -> None:
        pass

    def run_background_work(self, now_ms: int) -> None:
        self.steps.append("background work")

    def disk_state(self, now_ms: int) -> tuple[bool, bool]:
        return False, False
