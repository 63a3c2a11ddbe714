"""One turn of a node's process. The server and the simulator both run `run_turn`, each with its own `NodeIo`.

A full turn handles any messages, and does all that they lead to. It also runs the timers if they are due: after 20 ms,
after a wait without messages, or because a request waits for them. "Timers" is the work that no sender waits for:
deadlines, periodic and background work, and the committed entries of followers.

A shortcut turn (`shortcuts.py`) has the same result as a full turn without timers, for the most frequent messages.

The timers also run in each turn while a snapshot, a merge, a split or a transaction across shards waits for them.
"""

from zkv.core.multiraft.bulk.transfers import send_bulk
from zkv.core.multiraft.link_monitor import RAFT_LINK
from zkv.core.node.node import Node
from zkv.core.node.node_io import NodeIo, Received
from zkv.core.node.shortcuts import NodeShortcuts
from zkv.core.protocol.frames import PeerFrame


def run_turn(node: Node, io: NodeIo, shortcuts: NodeShortcuts | None = None, *, stopping: bool = False) -> bool:
    """Run one turn of a node. Without `shortcuts`, it is always a full turn.

    With `stopping`, the node transfers its leadership away, and the result says whether that is done.

    If more messages have arrived meanwhile, the next call continues the turn: one flush then covers all of them.
    """
    received = io.receive()
    now_ms = io.now_ms()  # after the last message was received (rule 8)
    requests, commands, broadcasts = received
    is_flushed = node.host.pipeline.running and io.store.flushed()
    mode = node.mode
    if (
        stopping
        or commands
        or broadcasts
        or not (requests or is_flushed)
        or not node.host.set_time_before(now_ms, mode.timers_at_ms)
    ):
        node.tick(now_ms, io.conditions())
    elif mode.has_timers:
        mode.begin_without_timers()
    if is_flushed or not mode.allows_shortcut:
        shortcuts = None

    is_full = transferred = False
    if not (shortcuts and type(requests) is list and len(requests) == 1 and shortcuts.handle(requests[0], now_ms)):
        if is_flushed and node.host.persisted():
            mode.forbid_shortcut()  # what waited for the flush can have left any effects
        if not mode.has_timers:
            node.service.reads.begin()
        _handle(node, io, received)
        if mode.allows_shortcut and not node.has_work:
            pass  # all replies are sent, and there is nothing to write
        elif not stopping and io.has_more():
            mode.continue_turn()
        else:
            transferred = stopping and node.drain_leaders()
            node.propose()
            is_full = shortcuts is None or not shortcuts.replicate(now_ms)
    if is_full:
        _end_turn(node, io, now_ms)
        if io.store.flushed() and node.host.persisted():  # the flush was short: send what waited for it now
            node.propose()
            _end_turn(node, io, now_ms)

    if not mode.is_continued:
        if node.frames.users:
            node.frames.users.clear()
        io.replies_sent()
        if is_full and (mode.has_timers or io.store.holds_back):
            _run_background_work(node, io, now_ms)
    return transferred


def _handle(node: Node, io: NodeIo, received: Received) -> None:
    """Pass the received messages to the node, and send at once the replies that need no flush.

    The coordinator's messages and broadcasts are passed on only in a turn with timers.
    """
    requests, commands, broadcasts = received
    for sender, message in requests:
        if isinstance(message, PeerFrame):
            node.from_peer(message)
            if node.notices.is_active and node.notices.is_due(sender, node.host.now_ms):
                io.reply(sender, node.notices.take(sender, message.sender, node.host.now_ms))
        else:
            node.from_client(sender, message)
        if node.pending.answers:
            for client, reply in node.take_ready_replies():
                io.reply(client, reply)
    if node.mode.has_timers:
        while node.access.slowed.lines and node.resume_delayed():
            for client, reply in node.take_ready_replies():  # their bytes can delay the next request
                io.reply(client, reply)
        for command in commands:
            node.from_coordinator(command)
        for broadcast in broadcasts:
            node.broadcast(broadcast)


def _end_turn(node: Node, io: NodeIo, now_ms: int) -> None:
    """End the node's turn and do its I/O: send messages and replies, write the log and update the engine.

    Also write its log lines, connect to the nodes of a new map, and end the process if the turn says so. Only messages
    that need no flush are among the effects (rule 7).
    """
    turn = node.end_turn()
    effects = turn.effects
    if node.mode.has_timers:
        node.transfers.tick(node.host.now_ms)
    node.transfers.route(effects.messages, effects.bulk, node.host.now_ms)
    if effects.messages:
        io.send_to_peers(effects.messages, RAFT_LINK)
    if effects.bulk:
        send_bulk(effects.bulk, io.send_to_peers)
    io.store.write(effects, now_ms)
    for client, reply in turn.answers:
        io.reply(client, reply)
    io.store.apply(effects)
    if turn.coordinator:
        io.send_to_coordinator(turn.coordinator)
    if turn.events:
        io.log(turn.events)
    if turn.stop:
        io.refused(turn.stop)
    if turn.is_map_new:
        io.follow_map()


def _run_background_work(node: Node, io: NodeIo, now_ms: int) -> None:
    """Run the store's background work, and tell the node if its disk is full or stalls.

    That can leave effects in the node which only a full turn takes, so the next turn is no shortcut.
    """
    node.mode.forbid_shortcut()
    io.run_background_work(now_ms)
    full, hangs = io.disk_state(now_ms)
    if full or hangs or node.service.disk_full:
        node.set_disk_state(full=full, hangs=hangs)
