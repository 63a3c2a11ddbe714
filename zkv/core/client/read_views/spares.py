"""Pins the shards of a backup on their followers too, and reads each from a node that still has it (rule 35).

Each request for a page names the pinned entry and the last key that was read, so any such node can continue. A
direct read names no entry, so it goes only to nodes that can have pinned no other one. The client releases each
finished shard, and reminds restarted nodes to keep replaced large values.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from zkv.core.client.attempts import NEVER
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.shard_calls import CallResult, MakeGroup, ShardCall, ShardCalls
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.read_views.messages import DirectRead, SnapshotRows
from zkv.core.shard.read_views.spares import (
    KeepPieces,
    PageAfter,
    PinnedState,
    PinSpare,
    ReleasePin,
    SharePin,
    SpareGroup,
    StatePinned,
)
from zkv.core.shard.transactions.records import TransactionId
from zkv.ids import NodeId, ShardId

_PATIENCE_MS: Final = 5_000  # until another node is asked for a page, which must first skip the rows that were read
_KEEP_PIECES_MS: Final = 500  # well below the time for which a restarted node keeps replaced pieces by itself
_MS_PER_NOTICE: Final = 3  # limits the rate of KeepPieces if there are many tables

PageDone = Callable[[NodeId, CallResult], None]
MakeRead = Callable[[NodeId, int, int], PageAfter | DirectRead]  # gets the node, the id and the remaining time


class SharedShard:
    """One shard of a backup. `nodes` may have pinned it: first the leader, and then the followers.

    `state` is None until the leader has reported it. `sources` has the nodes that have not reported the loss of the
    pin, and the first one is asked for pages. With `may_differ`, the followers were asked to pin without a state.
    """

    def __init__(self, info: ShardDescriptor, nodes: list[NodeId], committed: tuple[TransactionId, ...]) -> None:
        self.info = info
        self.nodes = nodes
        self.committed = committed
        self.sources = list(nodes)
        self.state: PinnedState | None = None
        self.spare_states: dict[NodeId, PinnedState] = {}
        self.may_differ = False
        self.unanswered = 0

    @property
    def has_spare(self) -> bool:
        """Whether a follower has pinned the same state as the leader."""
        return self.state in self.spare_states.values()


class Spares:
    """The pins of one backup on all replicas. `now_ms` returns the time of the client's present step."""

    def __init__(self, snapshot: int, shards: list[SharedShard], calls: ShardCalls, now_ms: Callable[[], int]) -> None:
        self.shards = {one.info.shard: one for one in shards}
        self.keep_ms = 0  # when `keep_pieces` is due
        self._snapshot = snapshot
        self._calls = calls
        self._now_ms = now_ms
        self._pinning: list[ShardCall] = []
        self._unsettled: dict[ShardId, None] = dict.fromkeys(self.shards)
        self._silences: dict[NodeId, int] = {}  # how often each node has sent no page in time
        self._tables = {(node, one.info.table): one.info for one in shards for node in one.nodes}

    def nodes(self) -> dict[NodeId, ShardDescriptor]:
        """Return each node that may have a pin, with one of its shards."""
        return {node: info for (node, _), info in self._tables.items()}

    def is_complete(self) -> bool:
        """Whether each shard with a follower that is up has a spare pin."""
        return all(one.has_spare or len(one.nodes) == 1 for one in self.shards.values())

    def pin(self, deadline_ms: int, done: Callable[[], None], *, at_once: bool) -> None:
        """Ask all followers for spare pins. Call `done` once each shard has one, or cannot get one.

        This does not wait for the slower followers. With `at_once`, they are asked before the leader has named its
        state. That saves a round trip, but the pin of a follower that lags is then of no use.
        """
        for one in self.shards.values():
            make = self._make(SharePin, one.info, one.nodes[0])
            replied = partial(self._shared, one, deadline_ms, done, at_once)
            self._start(one, ShardCall(one.info, one.nodes[0], make, replied, deadline_ms))
            one.may_differ = at_once
            if at_once:
                self._ask_followers(one, deadline_ms, done)

    def stop_pinning(self) -> None:
        """Cancel the open calls of `pin`."""
        self._calls.drop(self._pinning)
        self._pinning = []

    def _shared(
        self, one: SharedShard, deadline_ms: int, done: Callable[[], None], at_once: bool, reply: CallResult
    ) -> None:
        one.state = reply.state if isinstance(reply, StatePinned) else None
        if one.state is not None and not at_once:
            self._ask_followers(one, deadline_ms, done)
        self._answered(one, done)

    def _ask_followers(self, one: SharedShard, deadline_ms: int, done: Callable[[], None]) -> None:
        for node in one.nodes[1:]:
            make = self._make(PinSpare, one.info, node, one.state, one.committed)
            self._start(one, ShardCall(one.info, node, make, partial(self._pinned, one, node, done), deadline_ms))

    def _pinned(self, one: SharedShard, node: NodeId, done: Callable[[], None], reply: CallResult) -> None:
        if isinstance(reply, StatePinned):
            one.spare_states[node] = reply.state
        self._answered(one, done)

    def _answered(self, one: SharedShard, done: Callable[[], None]) -> None:
        one.unanswered -= 1
        if one.has_spare or not one.unanswered:
            self._unsettled.pop(one.info.shard, None)
        if not self._unsettled:
            self.stop_pinning()
            done()

    def _start(self, one: SharedShard, call: ShardCall) -> None:
        one.unanswered += 1
        call.ends_if_rejected = True
        self._pinning.append(call)
        self._calls.start(call, self._now_ms())

    def read(self, one: SharedShard, after: bytes, deadline_ms: int, done: PageDone) -> None:
        """Read the page after this key from any node that has it. After the last page, all nodes drop the rows."""
        if not after:
            one.sources.sort(key=lambda node: self._silences.get(node, 0))
        self._read(one, partial(self._page_after, one, after), deadline_ms, done)

    def _page_after(self, one: SharedShard, after: bytes, node: NodeId, number: int, budget_ms: int) -> PageAfter:
        assert one.state is not None
        return PageAfter(
            number, one.info.shard, one.info.range_version, budget_ms, self._snapshot, node, one.state, after
        )

    def read_directly(self, one: SharedShard, make: MakeRead, deadline_ms: int, done: PageDone) -> None:
        """Send a DirectRead to any node that has the leader's state."""
        if one.may_differ:
            one.sources = [
                node for node in one.sources if node == one.nodes[0] or one.spare_states.get(node) == one.state
            ] or one.nodes[:1]
        self._read(one, make, deadline_ms, done)

    def _read(self, one: SharedShard, make: MakeRead, deadline_ms: int, done: PageDone) -> None:
        patience_ms = _PATIENCE_MS + self._calls.pages_ms()
        self._ask(one, make, deadline_ms, done, max(1, min(patience_ms, (deadline_ms - self._now_ms()) // 3)))

    def _ask(self, one: SharedShard, make: MakeRead, deadline_ms: int, done: PageDone, patience_ms: int) -> None:
        node = one.sources[0]

        def replied(reply: CallResult) -> None:
            others = [other for other in one.sources if other != node]
            if isinstance(reply, SnapshotRows) and reply.is_gone and others:
                one.sources = others
                self._ask(one, make, deadline_ms, done, patience_ms)
            elif isinstance(reply, str) and self._now_ms() < deadline_ms:
                one.sources = [*others, node]  # the node may only be slow
                self._silences[node] = self._silences.get(node, 0) + 1
                self._ask(one, make, deadline_ms, done, 2 * patience_ms)
            else:
                if isinstance(reply, SnapshotRows) and not reply.more:
                    self._release(one)
                done(node, reply)

        until_ms = min(deadline_ms, self._now_ms() + patience_ms) if len(one.sources) > 1 else deadline_ms
        self._calls.start(ShardCall(one.info, node, partial(make, node), replied, until_ms), self._now_ms())

    def _release(self, one: SharedShard) -> None:
        for node in one.nodes:
            self._calls.notify(one.info, node, self._make(ReleasePin, one.info, node))

    def keep_pieces(self) -> None:
        """Tell all nodes to keep replaced large values. A restarted node has no pin that does so, but can lead."""
        self.keep_ms = self._now_ms() + max(_KEEP_PIECES_MS, _MS_PER_NOTICE * len(self._tables))
        for (node, _), info in self._tables.items():
            self._calls.notify(info, node, self._make(KeepPieces, info, node))

    def _make(self, kind: Callable[..., SpareGroup], info: ShardDescriptor, node: NodeId, *fields: object) -> MakeGroup:
        def make(number: int, budget_ms: int) -> SpareGroup:
            return kind(number, info.shard, info.range_version, budget_ms, self._snapshot, node, *fields)

        return make


def joined_spares(snapshot: OpenSnapshot, calls: ShardCalls, now_ms: Callable[[], int]) -> Spares | None:
    """Return the pins of another client's backup, for reads of pages. None: that client has asked for no spares."""
    infos = [pin.info for _, pins in snapshot.tables.values() for pin in pins if pin.info.shard in snapshot.copies]
    shards = [SharedShard(info, list(snapshot.copies[info.shard].nodes), ()) for info in infos]
    for one in shards:
        one.state = snapshot.copies[one.info.shard].state
    spares = Spares(snapshot.number, shards, calls, now_ms)
    spares.keep_ms = NEVER  # the other client reminds the nodes
    return spares if shards else None
