"""Reads that wait until their rows are in memory, or until a turn has time for their scan.

A read that continues gets all checks, like a new one. A scan counts as one parked key. Large reads are refused at half
of the limit of parked keys.
"""

from collections.abc import Callable, Hashable
from functools import partial
from typing import Final

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.shard.commands import EFFECT_NONE, ReadGroup, Reason, Rejected, ScanGroup
from zkv.core.shard.large_values.piece_reads import ReadPiece
from zkv.core.shard.large_values.rows import piece_key
from zkv.core.shard.request_groups import GroupReply, ReadingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shares import Overflow

_SMALL_KEYS: Final = 16
_RETRY_MS: Final = 50

Hosted = LocalReplica[ShardStateMachine]


class ParkedReads:
    """Keeps the parked reads of one node.

    A parked read keeps no row and no result of a check. `serve` gets it like a new request, and must not park it again.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        reply: Callable[[ReplyRoute, GroupReply], None],
        serve: Callable[[Hosted, ReadGroup | ScanGroup, ReplyRoute], None],
    ) -> None:
        self._host = host
        self._reply = reply
        self._serve = serve
        self._keys = 0
        self._overflow = Overflow(self._holdings)
        self._parked: dict[int, tuple[ReadGroup | ScanGroup, ReplyRoute]] = {}  # by ticket, until they are answered

    def takes(self, hosted: Hosted, group: ReadingGroup, route: ReplyRoute) -> bool:
        """Park the read, or refuse it if too many wait. Return False if the caller can serve it now."""
        loads, machine = self._host.loads, hosted.machine
        loader = loads.loader
        if loader is None or machine is None or not isinstance(group, ReadGroup | ScanGroup):
            return False
        most = limits.PARKED_KEYS_MAX if group.count <= _SMALL_KEYS else limits.PARKED_KEYS_MAX // 2
        if self._keys >= most and not self._overflow.admits(route, group.count, self._keys, most, self._host.now_ms):
            detail = "too many reads wait for the disk"
            self._reply(route, Rejected(group.id, Reason.OVERLOADED, EFFECT_NONE, detail, retry_ms=_RETRY_MS))
            return True
        ticket = loader.load(_engine_keys(machine, group)) if isinstance(group, ReadGroup) else loader.admit_scan()
        if ticket:
            self._keys += group.count
            self._parked[ticket] = (group, route)
            loads.waiting[ticket] = partial(self._resume, ticket, group.count, self._host.now_ms + group.budget_ms)
        return bool(ticket)

    def refuse_all(self, why: str) -> None:
        """Reject the parked reads, so that their clients repeat them. Their loads continue."""
        for group, route in self._parked.values():
            self._reply(route, Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, why))
        self._parked.clear()

    def _holdings(self) -> list[tuple[Hashable, int]]:
        return [(route, group.count) for group, route in self._parked.values()]

    def _resume(self, ticket: int, keys: int, deadline_ms: int) -> None:
        self._keys -= keys
        if ticket not in self._parked:
            return
        group, route = self._parked.pop(ticket)
        hosted = self._host.hosted.get(group.shard)
        if self._host.now_ms > deadline_ms:
            self._reply(
                route, Rejected(group.id, Reason.TIMEOUT, EFFECT_NONE, "the disk did not deliver the rows in time")
            )
        elif hosted is None or hosted.machine is None or hosted.installing:
            detail = "the replica was removed or replaced while the read waited for the disk"
            self._reply(route, Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, detail))
        else:
            self._serve(hosted, group, route)


def _engine_keys(machine: ShardStateMachine, group: ReadGroup) -> list[bytes]:
    keys = list(map(machine.partition, group.keys))
    return machine.spaces.row_keys(
        [piece_key(keys[0], group.upload, group.place)] if isinstance(group, ReadPiece) else keys
    )
