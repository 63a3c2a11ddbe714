"""The two ends of a stream of numbered pieces. A stream lasts until the peer has received all its messages.

A *flow* is a series of messages that must stay in order, such as the appends for one replica. Flows take
turns, so a short one does not wait for a long one. No piece is sent twice: TCP loses pieces only with their connection.
"""

from collections import deque
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.link_waits import wait_ms
from zkv.core.multiraft.bulk.window import PERIOD_MS, Window
from zkv.core.multiraft.link_monitor import SILENT_MS
from zkv.core.protocol.frames import BulkPart, BulkPiece, PeerMessage

_PIECES_PER_WINDOW: Final = 8
_PIECE_BYTES_MAX: Final = 512 * 1024
_BURST_BYTES: Final = 24 * 1024
_BURST_MS: Final = 25
# A stream without a receipt for this long drops its messages. Raft or the client repeats them, as after any loss.
_STALLED_MS: Final = SILENT_MS + 500  # a silent link was replaced by then


class Flow:
    """`messages` have no receipt yet. `unsent` has the last of them, encoded; `offset` bytes of its first are sent."""

    def __init__(self, name: bytes) -> None:
        self.name = name
        self.messages: deque[PeerMessage] = deque()
        self.unsent: deque[bytes] = deque()
        self.offset = 0


class _SentPiece(NamedTuple):
    size: int
    in_flight: int  # with this piece
    sent_ms: int
    completed: list[Flow]  # one for each message that ends in it


class OutgoingStream:
    """The sending end. `flows` has the flows with a message that the peer has not confirmed, by name."""

    def __init__(self, id: int, window: Window, now_ms: int) -> None:
        self.id = id
        self.flows: dict[bytes, Flow] = {}
        self._window = window
        self._turns: deque[Flow] = deque()  # the flows with unsent bytes
        self._sent: deque[_SentPiece] = deque()
        self._confirmed = 0  # the number of the first piece in `_sent`
        self._unsent_bytes = self._in_flight = 0
        self._progress_ms = self._paced_ms = now_ms
        self._period = now_ms // PERIOD_MS
        self._needs_marker = False
        window.resume(now_ms)
        self._allowed_bytes = max(window.bytes_in(0), _BURST_BYTES)

    def add(self, name: bytes, message: PeerMessage, body: bytes) -> None:
        """Queue a message with its encoding. It is lost if the queue is full."""
        if self._unsent_bytes >= limits.SEND_BUFFER_BYTES_PER_PEER_MAX:
            return
        flow = self.flows.get(name)
        if flow is None:
            flow = self.flows[name] = Flow(name)
            self._needs_marker = True
        if not flow.unsent:
            self._turns.append(flow)
        flow.messages.append(message)
        flow.unsent.append(body)
        self._unsent_bytes += len(body)

    def cancel(self, flow: Flow) -> None:
        """Forget a flow, and drop what it has not sent."""
        del self.flows[flow.name]
        if flow.unsent:
            self._turns.remove(flow)
            self._unsent_bytes -= sum([len(body) for body in flow.unsent]) - flow.offset

    def pace(self, now_ms: int) -> None:
        """Allow the bytes for the time since the last call. A whole window at once would overflow a router's queue."""
        allowed = self._allowed_bytes + self._window.bytes_in(now_ms - self._paced_ms)
        self._allowed_bytes, self._paced_ms = min(allowed, max(self._window.bytes_in(_BURST_MS), _BURST_BYTES)), now_ms

    def take_pieces(self, now_ms: int) -> list[BulkPiece]:
        """Return the pieces that the window allows now.

        A piece without parts is a *marker*, for the Raft link. The peer handles pieces in their order, so a new flow
        cannot pass the earlier messages on that link. A marker also measures the round trip.
        """
        if self._paced_ms // PERIOD_MS != self._period:
            if self._sent:
                return []
            self._period, self._needs_marker = self._paced_ms // PERIOD_MS, True
        pieces = [self._cut(0, now_ms)] if self._needs_marker else []
        self._needs_marker = False
        size = min(self._window.size // _PIECES_PER_WINDOW, _PIECE_BYTES_MAX)
        while self._turns and self._allowed_bytes > 0 and self._in_flight + size <= self._window.size:
            pieces.append(self._cut(size, now_ms))
        return pieces

    def confirm(self, count: int, now_ms: int) -> None:
        """Note that the peer has handled the first `count` pieces."""
        while self._sent and self._confirmed < count:
            piece = self._sent.popleft()
            self._confirmed += 1
            self._in_flight -= piece.size
            self._progress_ms = now_ms
            self._window.delivered(piece.in_flight, piece.sent_ms, now_ms)
            for flow in piece.completed:
                flow.messages.popleft()
                if not flow.messages and self.flows.get(flow.name) is flow:
                    del self.flows[flow.name]

    def is_stalled(self, now_ms: int) -> bool:
        """Whether the next receipt is so late that a piece must be lost."""
        return now_ms - self._progress_ms >= wait_ms(_STALLED_MS, self._window.round_trip_ms)

    def _cut(self, size_max: int, now_ms: int) -> BulkPiece:
        parts: list[BulkPart] = []
        completed: list[Flow] = []
        size = 0
        while self._turns and size < size_max:
            flow = self._turns.popleft()
            body, start = flow.unsent[0], flow.offset
            data = body[start : start + size_max - size]
            size += len(data)
            flow.offset += len(data)
            parts.append(BulkPart(flow.name, data, is_first=start == 0, is_last=flow.offset == len(body)))
            if flow.offset == len(body):
                flow.unsent.popleft()
                flow.offset = 0
                completed.append(flow)
            if flow.unsent:
                self._turns.append(flow)
        self._unsent_bytes -= size
        self._allowed_bytes -= size
        self._in_flight += size
        self._sent.append(_SentPiece(size, self._in_flight, now_ms, completed))
        return BulkPiece(self.id, self._confirmed + len(self._sent) - 1, tuple(parts))


class IncomingStream:
    """The receiving end. It has handled the first `count` pieces."""

    def __init__(self) -> None:
        self.count = 0
        self._early: dict[int, BulkPiece] = {}
        self._begun: dict[bytes, list[bytes]] = {}  # the parts of an incomplete message, by flow

    def receive(self, piece: BulkPiece) -> list[bytes]:
        """Return the encoded messages that are complete with this piece."""
        if piece.number >= self.count:
            self._early[piece.number] = piece
        bodies: list[bytes] = []
        while self.count in self._early:
            for part in self._early.pop(self.count).parts:
                earlier = self._begun.pop(part.flow, [])
                joined = [] if part.is_first else earlier  # the sender may have cancelled the earlier message
                joined.append(part.data)
                if part.is_last:
                    bodies.append(b"".join(joined))
                else:
                    self._begun[part.flow] = joined
            self.count += 1
        return bodies
