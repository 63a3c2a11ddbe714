"""Pins on a follower the state that its leader has pinned for a backup, and releases the pins of backups (rule 35)."""

from collections.abc import Callable
from typing import NamedTuple

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.node.read_views.pin import Charged, Pin, PinKey
from zkv.core.node.read_views.pinned_digest import PinnedDigest
from zkv.core.node.read_views.pinned_shard import PinnedShard
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.read_views.spares import (
    KeepPieces,
    PinDigest,
    PinnedState,
    PinSpare,
    ReadDigest,
    SharePin,
    StatePinned,
)
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import TableId


class _Waiting(NamedTuple):
    """A request that waits until the follower has applied the log up to the index `entry`."""

    group: PinSpare
    route: ReplyRoute
    deadline_ms: int
    entry: int


class SparePins:
    """The part of `ReadViews` for backups and digests. Both work on the same `pins`, which last for `kept_ms`.

    `kept_pieces` has the snapshots and tables of backups whose pins this node lacks, each with the time of its end.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        pins: Charged[PinKey, Pin],
        kept_ms: int,
        reply: Callable[[ReplyRoute, GroupReply], None],
        is_disk_full: Callable[[], bool],
    ) -> None:
        self._requests: Charged[PinKey, _Waiting] = Charged(pins.account)
        self._pieces: Charged[tuple[int, TableId], int] = Charged(pins.account)
        self.waiting = self._requests.items
        self.kept_pieces = self._pieces.items
        self._host = host
        self._charged = pins
        self._pins = pins.items
        self._kept_ms = kept_ms
        self._reply = reply
        self._is_disk_full = is_disk_full

    def share(self, pin: Pin | None, group: SharePin, route: ReplyRoute) -> None:
        """Reply with the state of a leader's pin, and let the followers reach it without waiting for a heartbeat."""
        hosted = self._host.hosted.get(group.shard)
        if pin is None or hosted is None or hosted.installing:
            self._refuse(group, route, "the rows are not pinned")
            return
        replica = self._host.activate(hosted)
        replica.send_to_all()
        replica.request_read_index()  # its round has the commit index
        self._accept(pin, group, route)

    def request(self, group: PinSpare, route: ReplyRoute) -> None:
        """Queue the request for a spare pin until `run` can decide it."""
        hosted = self._host.hosted.get(group.shard)
        if hosted is None or hosted.machine is None:  # the user's rights may be unchecked, and the shard may yet arrive
            self._refuse(group, route, "the node has no replica of the shard, or a damaged one")
            return
        key = (group.snapshot, group.shard)
        if refusal := self._requests.refusal(key, route):
            self._refuse(group, route, refusal)
            return
        deadline_ms = self._host.now_ms + min(group.budget_ms, self._kept_ms)
        entry = hosted.replica.last.index if group.state is None else group.state.entry
        self._requests.put(key, _Waiting(group, route, deadline_ms, entry), route)

    def read_digest(self, pin: Pin | None, group: ReadDigest, route: ReplyRoute) -> None:
        """Hash the next rows of the pin, and reply."""
        reply = pin.shard.advance(group.id) if pin is not None and isinstance(pin.shard, PinnedDigest) else None
        if pin is None or reply is None:
            self._refuse(group, route, "the rows are no longer pinned")
            return
        pin.until_ms = self._host.now_ms + self._kept_ms
        self._reply(route, reply)

    def keep_pieces(self, group: KeepPieces, route: ReplyRoute) -> None:
        """Record that a backup may still read replaced large values of the shard's table."""
        hosted = self._host.hosted.get(group.shard)
        if hosted is not None and hosted.machine is not None:
            key = (group.snapshot, hosted.machine.descriptor.table)
            if not self._pieces.refusal(key, route):
                self._pieces.put(key, self._host.now_ms + self._kept_ms, route)

    def run(self) -> None:
        """Pin the followers that have reached the requested state, at the start of a turn."""
        self._requests.remove_if(self._decide)

    def sweep(self) -> None:
        """Forget silent backups. If the disk has filled, drop the rows of all backups, which may hold its space."""
        self._pieces.remove_if(lambda _, end_ms: end_ms <= self._host.now_ms)
        if self._is_disk_full():
            for pin in self._pins.values():
                if pin.ends_on_full_disk:
                    pin.shard.release()

    def close(self, snapshot: int) -> None:
        """Forget the requests of a snapshot that its client has closed."""
        self._requests.remove_if(lambda key, _: key[0] == snapshot)
        self._pieces.remove_if(lambda key, _: key[0] == snapshot)

    def _decide(self, key: PinKey, waiting: _Waiting) -> bool:
        """Pin the rows or refuse, and reply. Return False if the request must wait further."""
        group, route, host = waiting.group, waiting.route, self._host
        if refusal := self._charged.refusal(key, route):
            self._refuse(group, route, refusal)
            return True
        hosted = host.hosted.get(group.shard)
        machine = None if hosted is None or hosted.installing else hosted.machine
        if key not in self._pins and machine is not None and host.now_ms <= waiting.deadline_ms:
            applied = machine.applied
            if applied.index < waiting.entry or host.effects.changes:  # the engine lacks such changes
                return False
            if group.state is None or PinnedState(applied.index, applied.term, machine.counter) == group.state:
                kind = PinnedDigest if isinstance(group, PinDigest) else PinnedShard
                shard = kind(machine, host.rows, applied)
                shard.open(group.committed)
                spare = Pin(shard, machine.descriptor.table, host.now_ms, host.now_ms + self._kept_ms, True)
                self._charged.put(key, spare, route)
        pin = self._pins.get(key)
        if pin is not None and pin.is_valid:
            self._accept(pin, group, route)
        else:
            self._refuse(group, route, "the replica is not at the pinned entry")
        return True

    def _accept(self, pin: Pin, group: SharePin | PinSpare, route: ReplyRoute) -> None:
        pin.ends_on_full_disk = not self._is_disk_full()
        self._reply(route, StatePinned(group.id, pin.shard.state))

    def _refuse(self, group: SharePin | PinSpare | ReadDigest, route: ReplyRoute, detail: str) -> None:
        self._reply(route, Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, detail))
