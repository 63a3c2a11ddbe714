"""Decides which client sessions a node's leaders evict: idle ones, and those beyond the limits (rule 13).

Any eviction is safe, because it raises the shard's floor. But a live client whose id is below the floor cannot retry a
write there. So clients replace their ids after CLIENT_ID_MS, and idle sessions stay several times as long.
"""

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.read_views.read_views import ReadViews
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.core.shard import records
from zkv.core.shard.commands import Evict
from zkv.core.shard.request_groups import WritingGroup
from zkv.core.shard.sessions import BIRTH_BYTES, IDLE_PERIODS, Sessions, idle_birth_max
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ClientId, ShardId


class SessionCleaner:
    """Packs and ages the sessions of all replicas of a node, and proposes evictions in the shards that it leads."""

    def __init__(self, host: MultiRaft[ShardStateMachine], read_views: ReadViews) -> None:
        self._host = host
        self._read_views = read_views
        self._proposed: dict[ShardId, EntryId] = {}  # the last eviction
        self._leading: dict[ShardId, tuple[int, int]] = {}  # the term, and since when this node has led in it
        self._ran_ms = 0
        self._birth_max = b""  # a session with a later creation time is not evicted for being idle
        self._keep_until_ms = 0  # idle sessions stay until then, for a client with an old id

    def rejected(self, group: WritingGroup) -> None:
        """Note a write below the floor. A first attempt with an old id shows a slow clock."""
        if not group.retry and group.client[:BIRTH_BYTES] <= self._birth_max:
            self._keep_until_ms = self._host.now_ms + limits.SESSIONS_KEPT_FOR_OLD_IDS_MS

    def is_evicting(self, hosted: LocalReplica[ShardStateMachine]) -> bool:
        """Whether this leader has proposed an eviction in its term, and has not applied it yet."""
        entry = self._proposed.get(hosted.shard)
        return entry is not None and entry.term == hosted.replica.term and entry.index > hosted.replica.applied

    def run(self, client_id_birth_max: bytes) -> None:
        """Do the work of one second. The argument is that of `NodeConditions`."""
        now_ms, period_ms = self._host.now_ms, limits.SESSION_IDLE_MS // IDLE_PERIODS
        self._birth_max = idle_birth_max(client_id_birth_max)
        sizes: list[int] = []
        led: list[tuple[LocalReplica[ShardStateMachine], Sessions]] = []
        for shard, hosted in self._host.hosted.items():
            machine = hosted.machine
            if machine is None or not machine.sessions.count:
                continue
            machine.sessions.pack()
            phase_ms = shard * 1_000  # so that the shards do not all wake for an eviction in the same second
            if (now_ms + phase_ms) // period_ms > (self._ran_ms + phase_ms) // period_ms:
                machine.sessions.end_period()
            sizes.append(machine.sessions.packed_bytes)
            if hosted.replica.role is Role.LEADER and machine.merging.state.frozen is None:
                led.append((hosted, machine.sessions))
        self._ran_ms = now_ms
        self._proposed = {shard: entry for shard, entry in self._proposed.items() if shard in self._host.hosted}
        self._leading = {hosted.shard: self._leadership(hosted) for hosted, _ in led}
        bytes_max = _shard_bytes_max(sizes)
        for hosted, sessions in led:
            clients = sessions.surplus(bytes_max)
            # A new leader first gives the clients time to retry the writes that have waited for it.
            if not clients and now_ms >= max(self._keep_until_ms, self._leading[hosted.shard][1] + period_ms):
                clients = sessions.idle(self._birth_max)
            if clients and hosted.shard not in self._read_views and not self.is_evicting(hosted):
                self.evict(hosted, clients)

    def evict(self, hosted: LocalReplica[ShardStateMachine], clients: tuple[ClientId, ...]) -> None:
        """Propose to evict the sessions of these clients."""
        entry = self._host.activate(hosted).propose(EntryKind.EVICT, records.encode(Evict(clients)))
        if entry is not None:
            self._proposed[hosted.shard] = EntryId(entry.index, entry.term)

    def _leadership(self, hosted: LocalReplica[ShardStateMachine]) -> tuple[int, int]:
        known, term = self._leading.get(hosted.shard), hosted.replica.term
        return known if known is not None and known[0] == term else (term, self._host.now_ms)


def _shard_bytes_max(sizes: list[int]) -> int:
    """The size to which the largest of these shards' sessions must shrink, so that all fit the limit of a node."""
    left = limits.SESSION_BYTES_PER_NODE_MAX
    if sum(sizes) > left:
        for place, size in enumerate(sorted(sizes)):
            share = left // (len(sizes) - place)
            if size > share:
                return min(share, limits.SESSION_BYTES_PER_SHARD_MAX)
            left -= size
    return limits.SESSION_BYTES_PER_SHARD_MAX
