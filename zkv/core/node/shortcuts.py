"""Shortcut turns: fast paths for the four most frequent messages, when nothing else happens in a turn (rule 60).

They are a read or an empty refresh, a write at the leader, its append at a follower, and the reply to that append. Each
class on the way has a method for the usual case, named `..._by_shortcut`, beside its general one. The method first
checks that the case applies, and otherwise changes nothing. The turn then continues as a full one.

The checks list what is allowed, so a new kind of request, entry or effect gets a full turn. Writes are admitted,
proposed and applied by the general code, so no rule about them is stated twice. The simulator compares each shortcut
turn with a full turn of a second copy of the node, its twin.

For the shortcuts of a write, the shard must have three voters and no learner.
"""

from collections.abc import Callable

from zkv.core.multiraft.bulk.transfers import send_bulk
from zkv.core.multiraft.link_monitor import RAFT_LINK
from zkv.core.multiraft.turn_state import Effects, PeerAddress
from zkv.core.node.node import ClientMessage, Node
from zkv.core.node.node_io import NodeIo
from zkv.core.protocol.frames import PeerFrame, PeerMessage, ReplyFrame, RequestFrame
from zkv.core.raft.messages import AppendReply, AppendRequest, LogBatch, Member
from zkv.core.raft.replica import Replica

_AnswerRead = Callable[[bytes, RequestFrame, ReplyFrame], None]


class NodeShortcuts:
    """The shortcut turns of one node. `run_turn` tries them if `TurnMode.allows_shortcut` and no timers are due."""

    def __init__(self, node: Node, io: NodeIo, answer_read: _AnswerRead | None = None) -> None:
        self.count = 0
        # A process that counts its load gives its own, because such a read does not pass `LoadMeter.begin`.
        self._answer_read: _AnswerRead = answer_read or self._send_read
        self._node = node
        self._host = node.host
        self._io = io
        self._written = Effects()  # has only a log batch
        self._applied = Effects()  # has only changes

    def handle(self, request: tuple[bytes, ClientMessage | PeerFrame], now_ms: int) -> bool:
        """Run the whole turn for a single read, append or reply to an append, and return True.

        The result is also True if a peer's frame with one message is dropped because the node does not accept it.
        Return False if the message is not the usual case: the caller must then handle it in a full turn.
        """
        sender, frame = request
        if isinstance(frame, RequestFrame):
            reply = self._node.read_by_shortcut(sender, frame)
            if reply is None:
                return False
            self._answer_read(sender, frame, reply)
            self.count += 1
            return True
        if type(frame) is not PeerFrame or len(frame.messages) != 1:
            return False
        if self._node.notices.is_due(sender, self._host.now_ms):
            return False
        if not self._node.accepts(frame):
            return True  # the frame is dropped
        message = frame.messages[0]
        if type(message) is AppendReply:
            return self._commit(message)
        return type(message) is AppendRequest and self._append(frame, message, now_ms)

    def _send_read(self, client: bytes, request: RequestFrame, reply: ReplyFrame) -> None:
        self._io.reply(client, reply)

    def replicate(self, now_ms: int) -> bool:
        """End a turn that has only proposed entries in one shard: send them to one peer, write them, return True.

        Return False and change nothing if the turn has more to do, or the log cannot be written at once.
        """
        io = self._io
        sent = (
            self._host.send_by_shortcut() if self._node.has_only_entries() and io.store.writes_at_once(now_ms) else None
        )
        if sent is None:
            return False
        replica, peer, request = sent
        self._send({(peer.node, peer.incarnation): [request]})
        self._write(replica, request, None, now_ms)
        return True

    def _send(self, messages: dict[PeerAddress, list[PeerMessage]]) -> None:
        bulk: dict[PeerAddress, list[PeerMessage]] = {}
        self._node.transfers.route(messages, bulk, self._host.now_ms)
        self._io.send_to_peers(messages, RAFT_LINK)
        if bulk:
            send_bulk(bulk, self._io.send_to_peers)

    def _append(self, frame: PeerFrame, request: AppendRequest, now_ms: int) -> bool:
        io = self._io
        appended = self._host.append_by_shortcut(request, frame.sender) if io.store.writes_at_once(now_ms) else None
        if appended is None:
            return False
        replica, leader, reply = appended
        if self._write(replica, request, (leader, reply), now_ms):
            io.send_to_peers({(leader.node, leader.incarnation): [reply]}, RAFT_LINK)
        return True

    def _write(
        self, replica: Replica, request: AppendRequest, reply: tuple[Member, AppendReply] | None, now_ms: int
    ) -> bool:
        """Write the entries to the log, and return whether their flush has ended already.

        If it has not, `reply` is held and sent when the flush ends (rule 7).
        """
        store, item = self._io.store, replica.log_item(request.entries)
        self.count += 1
        self._written.log = LogBatch((item,))
        store.write(self._written, now_ms)
        if store.flushed():
            replica.log.flushed_by_shortcut()
            return True
        self._host.pipeline.started_by_shortcut(item, (replica.term, replica.log.last), reply)
        return False

    def _commit(self, reply: AppendReply) -> bool:
        node, io, effects = self._node, self._io, self._applied
        changes = self._host.commit_by_shortcut(reply)
        if changes is None:
            return False
        self.count += 1
        effects.changes = changes
        node.note_changes(changes)
        answers = node.take_replies(effects, reply.shard)
        if effects.messages:  # replies to forwarded writes
            self._send(effects.messages)
            effects.messages = {}
        for client, answer in answers:
            io.reply(client, answer)
        io.store.apply(effects)
        return True
