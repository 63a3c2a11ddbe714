"""The quotas at one node: it reports the sizes of its led shards, and refuses or evicts by the reply (rule 53).

A node stores the quotas for a recovery of the map, but acts only on the coordinator's replies. Without replies, a full
table keeps refusing writes, and eviction stops.
"""

from collections import deque
from functools import partial
from typing import Final

import msgspec

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.quotas.evictor import WAITS, Evictor
from zkv.core.node.quotas.limited_table import LedShard, LimitedTable
from zkv.core.node.quotas.recency import ReadTimes, Recency
from zkv.core.node.quotas.shard_size import SLICE_ROWS
from zkv.core.node.request_service import RequestService
from zkv.core.node.stats.replica_counts import counts_of
from zkv.core.protocol.quotas import (
    CountingUseReport,
    KnownQuotas,
    Quota,
    Quotas,
    UseReply,
    UseReport,
    WeightedUseReply,
    WhenFull,
)
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.replica import Role
from zkv.core.shard.eviction import EvictRows, encode
from zkv.core.shard.key_layout import KvReader, WriteBatch
from zkv.core.shard.roles import RoleKind
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.messages import TableInfo
from zkv.ids import TableId

REPORT_MS: Final = 1_000
FAST_REPORT_MS: Final = 25  # while sizes change quickly
# This is the lifetime of the sums in a reply, since its report. Without valid sums, eviction stops and a full table
# keeps refusing writes, so a slow coordinator causes no deletion.
VALID_MS: Final = 2_000
_FAST_MS: Final = 3_000  # after a large excess: all nodes report equally often, so they evict in proportion
_PARTS: Final = 64  # a change of the quota divided by this is large
_STEPS: Final = 8  # of one turn; each takes about a millisecond
_NEVER_MS: Final = 2**62
_ROW: Final = b"w"

Hosted = LocalReplica[ShardStateMachine]


class NodeQuotas:
    """Enforces the quotas of all tables at one node.

    `tables` has the tables with a quota of which this node leads a shard. While `is_active`, the node must call `run`
    and `note_changes` in each turn. `evicted_keys` counts the values whose eviction this node has proposed.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        rows: KvReader,
        follower: MapFollower,
        service: RequestService,
    ) -> None:
        self.is_active = False
        self.tables: dict[TableId, LimitedTable] = {}
        self.evicted_keys = 0
        self._host = host
        self._read_times: ReadTimes | None = None  # only while the node leads a shard of an LRU table
        self._recencies: list[Recency] = []
        self._rows = rows
        self._service = service
        self._follower = follower
        self._quotas = self._stored = Quotas()
        self._limits: dict[str, Quota] = {}
        self._busy: deque[LedShard] = deque()  # those with work; the next one is first
        self._has_changes = False  # sizes may have changed since the last look
        self._found_for = -1  # the map version for which `tables` is valid; -1: none
        self._has_work = False
        self._awaits_reply = False
        self._number = 0
        self._settle_at_ms = 0
        self._look_at_ms = 0
        self._report_at_ms = 0
        self._reported_ms = 0
        self._valid_until_ms = 0
        self._fast_until_ms = 0

    def load(self) -> None:
        """Load the stored quotas. The first report shows the coordinator whether they are outdated."""
        stored = self._rows.get(_ROW)
        if stored is not None:
            self._stored = msgspec.msgpack.decode(stored, type=Quotas)
            self._adopt(self._stored)

    def has_quota(self, table: str) -> bool:
        """Whether the table with this name has a quota."""
        return table in self._limits

    def replicas_changed(self) -> None:
        """Note that a replica's role or range has changed, so that the led shards are determined again."""
        self._found_for, self._has_changes = -1, True

    def note_changes(self, changes: WriteBatch) -> None:
        """Note that a turn may have changed sizes. Add the quotas to its `changes`, unless that version is stored."""
        if changes:
            self._has_changes = True
        if self._quotas.version != self._stored.version:
            self._stored = self._quotas
            changes[_ROW] = msgspec.msgpack.encode(self._quotas)

    def known(self) -> list[KnownQuotas]:
        """Return a message with this node's quotas, for a coordinator that has lost them. Empty: there are none."""
        return [KnownQuotas(self._quotas)] if self._quotas.version else []

    def on_reply(self, reply: UseReply) -> None:
        """The coordinator has sent new quotas, or the sums after a report."""
        if reply.quotas is not None:
            self._host.effects.flush_engine |= reply.quotas.version != self._quotas.version  # for a recovery of the map
            self._adopt(reply.quotas)
            return
        if not self._awaits_reply or reply.number != self._number:
            return
        self._awaits_reply, self._valid_until_ms = False, self._reported_ms + VALID_MS
        self.is_active = bool(self._limits)  # only now is it certain that these are the present quotas
        weights = dict(reply.weights if isinstance(reply, WeightedUseReply) else ())
        for use in [use for use in reply.tables if use.table in self.tables]:
            table = self.tables[use.table]
            table.on_reply(use, weights.get(use.table, 0.0))
            if not table.is_full and table.excess > table.quota.max_bytes // _PARTS:
                self._fast_until_ms = self._host.now_ms + _FAST_MS
        self._find_busy_shards()
        self._update_guards()

    def next_ms(self) -> int:
        """When `run` must be called next."""
        if not self.is_active:
            return _NEVER_MS
        if self._has_work:
            return self._host.now_ms
        is_changing = not self._awaits_reply and (self._has_changes or self._host.now_ms < self._fast_until_ms)
        return self._look_at_ms if is_changing else max(self._look_at_ms, self._report_at_ms)

    def run(self) -> list[UseReport]:
        """Count and evict some rows. Returns the messages for the coordinator."""
        now_ms, reports = self._host.now_ms, list[UseReport]()
        if self._valid_until_ms and now_ms >= self._valid_until_ms:
            self._valid_until_ms = 0
            for table in self.tables.values():
                table.stop_evicting()
            self._update_guards()
        if now_ms >= self._look_at_ms:
            self._look_at_ms = now_ms + FAST_REPORT_MS
            map_version = self._follower.map.version if self._follower.map is not None else 0
            if self._found_for != map_version:
                self._found_for = map_version
                self._find_led_shards()
            for recency in self._recencies:
                recency.note_writes()
            if self._wants_report() or now_ms >= self._report_at_ms:
                reports.append(self._report(now_ms))
        self._work(now_ms)
        return reports

    def _adopt(self, quotas: Quotas) -> None:
        """Use these quotas from now on, and report at once.

        The report confirms their version, even if it is not new.
        """
        self._quotas, self._limits = quotas, {one.name: one for one in quotas.tables if one.max_bytes}
        for table in self.tables.values():
            table.stop_evicting()
        self.is_active, self._awaits_reply, self._look_at_ms, self._report_at_ms = True, False, 0, 0
        self._found_for = -1

    def _wants_report(self) -> bool:
        if self._awaits_reply:
            return False
        has_changes, self._has_changes = self._has_changes, False
        parts = _PARTS * max(len(self._follower.map.nodes) if self._follower.map is not None else 0, 1)
        tables = list(self.tables.values()) if has_changes else []
        is_changed = any(one.unreported_bytes > one.quota.max_bytes // parts for one in tables)
        return is_changed or self._host.now_ms < self._fast_until_ms

    def _report(self, now_ms: int) -> UseReport:
        self._number += 1
        if now_ms >= self._settle_at_ms:
            self._settle_at_ms = now_ms + REPORT_MS
            for led in self._led_shards():
                led.size.settle()
        self._awaits_reply, self._reported_ms, self._report_at_ms = True, now_ms, now_ms + REPORT_MS
        counting = tuple([led.machine.descriptor.shard for led in self._led_shards() if not led.size.is_counted])
        shards = tuple([use for table in self.tables.values() for use in table.report(now_ms)])
        ages_ms = tuple([age for table in self.tables.values() for age in table.ages_ms.items()])
        if counting or ages_ms:
            return CountingUseReport(self._number, self._quotas.version, shards, counting, ages_ms)
        return UseReport(self._number, self._quotas.version, shards)

    def _find_led_shards(self) -> None:
        known = self._follower.map.tables if self._follower.map is not None else {}
        by_table: dict[TableId, list[Hosted]] = {}
        for hosted in self._host.hosted.values():
            if hosted.machine is not None and hosted.replica.role is Role.LEADER:
                info = known.get(hosted.machine.descriptor.table)
                if info is not None and info.name in self._limits:
                    by_table.setdefault(info.table, []).append(hosted)
        for before in self._led_shards():
            before.machine.on_read = None
        self.tables = {table: self._table(known[table], led) for table, led in by_table.items()}
        self._follow_uses()
        self._find_busy_shards()
        self._update_guards()

    def _follow_uses(self) -> None:
        self._recencies = []
        for led in self._led_shards():
            if led.evictor is not None and led.evictor.recency is not None:
                self._recencies.append(led.evictor.recency)
                led.machine.on_read = led.evictor.recency.note_reads
        if not self._recencies:
            self._read_times = None

    def _led_shards(self) -> list[LedShard]:
        return [led for table in self.tables.values() for led in table.shards.values()]

    def _find_busy_shards(self) -> None:
        """Queue the led shards that must count or evict. Those that were queued before keep their order."""
        busy = dict.fromkeys([led for led in self._led_shards() if _has_work(led)])
        self._busy = deque(dict.fromkeys([*[led for led in self._busy if led in busy], *busy]))

    def _table(self, info: TableInfo, led: list[Hosted]) -> LimitedTable:
        quota = self._limits[info.name]
        table = self.tables.get(info.table) or LimitedTable(quota, info.delimiter)
        same_order = table.quota.when_full is quota.when_full and table.quota.is_lru == quota.is_lru
        table.quota = quota
        before = table.shards if same_order else {}
        table.shards = {one.shard: self._led_shard(table, one, before.get(one.shard)) for one in led}
        if table.shards != before:
            table.shards_changed()
        return table

    def _led_shard(self, table: LimitedTable, hosted: Hosted, known: LedShard | None) -> LedShard:
        if known is not None and _is_current(hosted, known):
            return known
        machine = hosted.machine
        assert machine is not None
        size = counts_of(machine).permanent((table.quota.name, table.delimiter)).quota
        assert size is not None
        size.settle_all()
        counts_of(machine).evicted_keys = 0  # gateways have added those of an earlier term already
        evictor: Evictor | None = None
        if table.quota.evicts:
            needs_ttl = table.quota.when_full is WhenFull.EVICT_TTL
            recency = self._new_recency(machine) if table.quota.is_lru else None
            evictor = Evictor(machine, size, table.layout, partial(self._propose, hosted), recency, needs_ttl=needs_ttl)
        return LedShard(machine, machine.descriptor.range_version, hosted.replica.term, size, evictor)

    def _new_recency(self, machine: ShardStateMachine) -> Recency:
        self._read_times = self._read_times or ReadTimes()
        return Recency(machine, self._read_times, lambda: self._host.now_ms)

    def _update_guards(self) -> None:
        self._service.guarded_tables = {number: table for number, table in self.tables.items() if table.is_guarded}

    def _work(self, now_ms: int) -> None:
        """Count or evict for a few steps. One shard works until it must wait, so that few scans are open at a time.

        A count never waits, so it lets the next shard work after each step.
        """
        steps = waiting = 0
        while steps < _STEPS and waiting < len(self._busy):
            if self._step(self._busy[0], now_ms):
                steps += 1
                self._busy.rotate(0 if self._busy[0].size.is_counted else -1)
            else:
                waiting += 1
                self._busy.rotate(-1)
        self._has_work = steps == _STEPS

    def _step(self, led: LedShard, now_ms: int) -> bool:
        """Count or evict some rows of one shard. False: it has nothing to do now."""
        hosted, count = self._host.hosted.get(led.machine.descriptor.shard), counts_of(led.machine).count
        if hosted is None or count is None or not _is_current(hosted, led):
            return False
        evicts = led.evictor is not None and self._may_propose(hosted) and led.evictor.step(now_ms, self._host.budget)
        if not led.size.is_counted:  # the table can exceed its quota meanwhile, so this does not wait for the budget
            self._host.budget.spend("counts", count.scan(SLICE_ROWS), now_ms)
            count.store(self._host.effects.changes)
            return True
        return evicts

    def _may_propose(self, hosted: Hosted) -> bool:
        machine = hosted.machine
        if machine is None or machine.merging.state.frozen is not None or machine.role.kind is not RoleKind.SERVING:
            return False
        return hosted.replica.is_current and not self._service.is_paused(hosted.shard)

    def _propose(self, hosted: Hosted, entry: EvictRows, keys: int) -> int:
        proposed = self._host.activate(hosted).propose(EntryKind.EVICT_ROWS, encode(entry))
        if proposed is None:
            return WAITS if hosted.shard in self._service.grants.shards else 0
        assert hosted.machine is not None
        counts_of(hosted.machine).evicted_keys += keys
        self.evicted_keys += keys
        return proposed.index


def _has_work(led: LedShard) -> bool:
    return not led.size.is_counted or (led.evictor is not None and led.evictor.has_work)


def _is_current(hosted: Hosted, led: LedShard) -> bool:
    count = counts_of(led.machine).count
    if count is None or count.quota is not led.size or not count.has_same_range:
        return False
    is_same = hosted.machine is led.machine and led.machine.descriptor.range_version == led.range_version
    return is_same and hosted.replica.role is Role.LEADER and hosted.replica.term == led.term
