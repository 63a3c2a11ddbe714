"""Decides which messages to other servers go at once, and which in a stream of pieces over the bulk link.

- The appends for one replica keep their order. An empty piece on the Raft link keeps a stream behind the earlier
  messages.
- A heartbeat that passes appends names the entry before the first of them. So the follower accepts it, and commits no
  later entry.
- A repeated chunk of a snapshot or merge is dropped while the first is in the stream.
"""

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec

from zkv.core.multiraft.bulk.streams import Flow, IncomingStream, OutgoingStream
from zkv.core.multiraft.bulk.window import Window
from zkv.core.multiraft.link_monitor import BULK_LINK, LinkMonitor
from zkv.core.multiraft.turn_state import Effects, PeerAddress
from zkv.core.protocol.frames import BulkPiece, BulkReceipt, Forward, ForwardReply, PeerFrame, PeerMessage, WholeMessage
from zkv.core.raft.messages import AppendRequest
from zkv.core.raft.ready import Rng
from zkv.ids import NodeId

_Batches = dict[PeerAddress, list[PeerMessage]]

_UNCOUNTED_BYTES: Final = 1_500  # a turn that sends at most one packet saves the cost of counting
_INCOMING_STREAMS_MAX: Final = 4  # of one peer; a late piece of an ended stream must not displace the present one
_UNCUT_BULK_BYTES: Final = 4 * 1024  # credit limits the number of such messages on the bulk link
_encode: Final = msgspec.msgpack.Encoder().encode
_decoder: Final[msgspec.msgpack.Decoder[WholeMessage]] = msgspec.msgpack.Decoder(WholeMessage)


class BulkTransfers:
    """The streams of one process, in both directions.

    A stream that has lost a piece is dropped with all its messages. Their senders repeat them, as after any loss.
    """

    def __init__(self, links: LinkMonitor, rng: Rng) -> None:
        self._links = links
        self._rng = rng
        self._windows: defaultdict[NodeId, Window] = defaultdict(Window)
        self._outgoing: dict[PeerAddress, OutgoingStream] = {}
        self._incoming: dict[NodeId, dict[int, IncomingStream]] = {}  # by id, the least recently used first

    def route(self, messages: _Batches, bulk: _Batches, now_ms: int) -> None:
        """Move the data that would delay heartbeats from a turn's batches to streams, and add the due pieces."""
        if not (self._outgoing or bulk) and (not messages or len(_encode(messages)) <= _UNCOUNTED_BYTES):
            return
        for peer, batch in messages.items():
            if peer in self._outgoing or not self._take_uncut(peer[0], _encode(batch), now_ms):
                batch[:] = [kept for message in batch if (kept := self._route(peer, message, now_ms)) is not None]
        for peer, batch in bulk.items():
            batch[:] = [message for message in batch if not self._takes_bulk(peer, message, now_ms)]
        for peer, stream in self._outgoing.items():
            for piece in stream.take_pieces(now_ms):
                (bulk if piece.parts else messages).setdefault(peer, []).append(piece)

    @property
    def is_sending(self) -> bool:
        """Whether a stream needs `tick` about every 20 ms."""
        return bool(self._outgoing)

    def tick(self, now_ms: int) -> None:
        """Pace the streams, and drop those that have lost a piece. Call it after the messages of a turn."""
        if not self._outgoing:
            return
        for peer, stream in list(self._outgoing.items()):
            stream.pace(now_ms)
            if stream.is_stalled(now_ms) or self._links.is_blocked(peer[0]):
                del self._outgoing[peer]
                self._windows.pop(peer[0], None)

    def has_filled_far_link(self, since_ms: int) -> bool:
        """Whether a stream has filled a far link since then. A full link drops packets, which TCP repeats late."""
        return any(window.full_ms is not None and window.full_ms >= since_ms for window in self._windows.values())

    def receive(self, message: BulkPiece | BulkReceipt, frame: PeerFrame, effects: Effects, now_ms: int) -> PeerFrame:
        """Handle a piece or a receipt, and return a copy of its frame with the valid messages that are now complete."""
        if isinstance(message, BulkReceipt):
            self._confirm(message, now_ms)
            return msgspec.structs.replace(frame, messages=())
        streams = self._incoming.setdefault(frame.sender, {})
        stream = streams.pop(message.stream) if message.stream in streams else IncomingStream()
        streams[message.stream] = stream
        if len(streams) > _INCOMING_STREAMS_MAX:
            del streams[next(iter(streams))]
        complete: list[PeerMessage] = []
        for body in stream.receive(message):
            with suppress(ValueError, RecursionError):
                complete.append(_decoder.decode(body))
        if stream.count > message.number:
            effects.messages.setdefault((frame.sender, 0), []).append(BulkReceipt(message.stream, stream.count))
        return msgspec.structs.replace(frame, messages=tuple(complete))

    def _confirm(self, receipt: BulkReceipt, now_ms: int) -> None:
        for peer, stream in list(self._outgoing.items()):
            if stream.id == receipt.stream:
                stream.confirm(receipt.count, now_ms)
                if not stream.flows:
                    del self._outgoing[peer]

    def _route(self, peer: PeerAddress, message: PeerMessage, now_ms: int) -> PeerMessage | None:
        """Return what to send at once for a message of the Raft link, or None if a stream takes it."""
        if isinstance(message, AppendRequest):
            name = b"a%d" % message.target
            flow = self._flow(peer, name)
            if not message.entries:
                return message if flow is None else _passing_heartbeat(message, flow.messages[0])
            gap = 0 if flow is None else _gap(message, flow.messages[-1])
            if gap > 0:
                return None  # a full queue has lost the append before it
            if flow is not None and gap < 0:
                self._outgoing[peer].cancel(flow)  # each rejection of these appends would make the leader begin again
        elif isinstance(message, Forward | ForwardReply):
            name = b"f" + message.origin
        else:
            return message
        body = _encode(message)
        if self._flow(peer, name) is None and self._take_uncut(peer[0], body, now_ms):
            return message
        self._stream(peer, now_ms).add(name, message, body)
        return None

    def _take_uncut(self, node: NodeId, body: bytes, now_ms: int) -> bool:
        return self._windows[node].take_uncut(len(body), self._links.echoed_ms(node), now_ms)

    def _takes_bulk(self, peer: PeerAddress, message: PeerMessage, now_ms: int) -> bool:
        """Whether a stream takes a message of the bulk link, or has it already: its sender repeats it on a timer."""
        name = b"b%d" % getattr(message, "target", 0)
        flow = self._flow(peer, name)
        if flow is not None and message in flow.messages:
            return True
        body = _encode(message)
        if flow is None and len(body) <= _UNCUT_BULK_BYTES:
            return False
        self._stream(peer, now_ms).add(name, message, body)
        return True

    def _flow(self, peer: PeerAddress, name: bytes) -> Flow | None:
        stream = self._outgoing.get(peer)
        return None if stream is None else stream.flows.get(name)

    def _stream(self, peer: PeerAddress, now_ms: int) -> OutgoingStream:
        """Return the stream to the peer. A new one gets a random id, which differs from those before a restart."""
        if peer not in self._outgoing:
            self._outgoing[peer] = OutgoingStream(self._rng.randrange(0, 2**63), self._windows[peer[0]], now_ms)
        return self._outgoing[peer]


def send_bulk(bulk: _Batches, send: Callable[[_Batches, int], None]) -> None:
    """Send each message of the bulk link in a frame of its own, so that no receipt waits for later pieces."""
    for peer, batch in bulk.items():
        for message in batch:
            send({peer: [message]}, BULK_LINK)


def _gap(append: AppendRequest, last: PeerMessage) -> int:
    """Return the number of entries between the `last` append and this one; negative if the leader has gone back."""
    assert isinstance(last, AppendRequest)
    return append.previous_index - last.entries[-1].index if append.term == last.term else -1


def _passing_heartbeat(heartbeat: AppendRequest, first: PeerMessage) -> AppendRequest:
    """Let a heartbeat name the entry before the `first` append that it passes, so that the follower accepts it."""
    assert isinstance(first, AppendRequest)
    if heartbeat.term != first.term or heartbeat.previous_index <= first.previous_index:
        return heartbeat
    return msgspec.structs.replace(heartbeat, previous_index=first.previous_index, previous_term=first.previous_term)
