"""Bounds the space that writes take from the reserve of full disks (rule 6).

An overwritten row keeps its space until a compaction, so a written row counts with its whole size. It counts once,
because flushes and compactions soon merge recent versions. It stops counting when it is deleted or has expired.
"""

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple
from zlib import crc32

from zkv import limits
from zkv.core.formats.layout import Layout
from zkv.core.formats.tables import layout_of
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.quotas.full_rule import FullRule
from zkv.core.node.quotas.growth import Growth, live_row, space_of
from zkv.core.shard.request_groups import WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.ids import ShardId

_REVIEW_MS: Final = 2_000  # a charge stays at least this long, because its write is not applied at once
_REVIEWED_ROWS: Final = 32  # for each request group, and one more for each of its operations


class _Charge(NamedTuple):
    """What a row counts for. An accepted write can still fail, which the next review finds out.

    After a failed deletion, `size` returns to `written`. A row that still has its `original` checksum was not written.
    """

    size: int
    written: int
    original: int
    review_at_ms: int


_NO_CHARGE: Final = _Charge(0, 0, 0, 0)


class DiskAllowance:
    """Applies `FullRule` to the shards with full disks that one node leads. They share one allowance.

    `charges` has the rows that count, in the order of their reviews. The node sets `lacks_space`, which says whether a
    disk that gets the shard's writes has only the part of its reserve left that it needs to free space.
    """

    def __init__(self, host: MultiRaft[ShardStateMachine], follower: MapFollower) -> None:
        self.lacks_space: Callable[[LocalReplica[ShardStateMachine]], bool] = lambda hosted: True
        self.charges: OrderedDict[tuple[ShardId, bytes], _Charge] = OrderedDict()
        self._used = 0
        self._host = host
        self._follower = follower
        self._rule = FullRule()

    def accepts(self, hosted: LocalReplica[ShardStateMachine], machine: ShardStateMachine, group: WritingGroup) -> bool:
        """Whether a shard with full disks may write the request group. Its rows then count."""
        shard_map = self._follower.map
        table = shard_map.tables.get(machine.descriptor.table) if shard_map is not None else None
        layout = Layout() if table is None else layout_of(table.name, table.delimiter)
        take = partial(self._take, machine, lacks_space=self.lacks_space(hosted))
        return self._rule.accepts(machine, layout, group, take)

    def review(self, operations: int) -> None:
        """Compare the oldest charges with their rows. They end if a row is absent or unchanged, or has space."""
        for _ in range(min(_REVIEWED_ROWS + operations, len(self.charges))):
            shard, key = next(iter(self.charges))
            charge, hosted = self.charges[shard, key], self._host.hosted.get(shard)
            if self._host.now_ms < charge.review_at_ms:
                return
            is_full = hosted is not None and (hosted.replica.disk_full or hosted.replica.lacks_disk_quorum())
            machine = hosted.machine if hosted is not None and is_full else None
            stored = None if machine is None else live_row(machine, key)
            size = 0 if crc32(stored or b"") == charge.original else min(space_of(key, stored), charge.written)
            self._set(shard, key, size, size, charge.original)

    def _take(self, machine: ShardStateMachine, growth: Growth, *, lacks_space: bool) -> bool:
        """Charge the rows of a batch, or return False if they do not fit. A batch that shrinks the data is free.

        But its new rows take space before the old ones are freed. So with `lacks_space`, a batch is only free if it
        deletes as much as it writes.
        """
        shard = machine.descriptor.shard
        old = {key: self.charges.get((shard, key), _NO_CHARGE) for key in growth.after}
        deleted = [key for key, size in growth.after.items() if not size]
        if lacks_space and growth.unnamed > sum([growth.before[key] for key in deleted]):
            return False
        written = sum(growth.after.values())
        freed = sum([growth.before[key] for key in deleted if not old[key].written])
        is_free = written + growth.unnamed <= freed or (growth.shrinks and not lacks_space)
        added = written - sum([charge.size for charge in old.values()])
        room = limits.FULL_DISK_BOOKKEEPING_BYTES * growth.priority.value // 100 - self._used
        if not is_free and added > max(room, 0):
            return False
        for key, space in growth.after.items():
            size = min(space, old[key].size) if is_free else space
            original = crc32(live_row(machine, key) or b"") if size and not old[key].written else old[key].original
            self._set(shard, key, size, max(size, old[key].written), original)
        return True

    def _set(self, shard: ShardId, key: bytes, size: int, written: int, original: int) -> None:
        self._used += size - self.charges.pop((shard, key), _NO_CHARGE).size
        if written:
            self.charges[shard, key] = _Charge(size, written, original, self._host.now_ms + _REVIEW_MS)
