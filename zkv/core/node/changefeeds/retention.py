"""Decides for how long the led shards keep their changes: as long as changefeeds ask for it.

The leader measures the time by its own clock and logs which changes to drop. So all replicas keep the same ones. A new
leader measures from the start of its leadership, so changes are kept longer after a failover, and never shorter.
"""

from collections import deque
from typing import Final

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.changefeeds.history_options import HistoryOptions
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.core.shard.changefeed.records import SetChangeRetention, encode
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

CHECK_MS: Final = 1_000
_SAMPLES: Final = 16  # of the versions, for each shard
_DEMANDS_MAX: Final = 100  # different retentions that a leader distinguishes; above this, it forgets the shortest

Hosted = LocalReplica[ShardStateMachine]


class Demands:
    """What changefeeds have asked the leader of one term for: each retention, and when it was asked for last.

    A new leader assumes that the present retention is needed.
    """

    def __init__(self, term: int, keep_ms: int, now_ms: int) -> None:
        self.term = term
        self._asked_ms = {keep_ms: now_ms}

    def add(self, keep_ms: int, now_ms: int) -> None:
        """A changefeed needs the changes for this long from now on."""
        self._asked_ms[keep_ms] = now_ms
        if len(self._asked_ms) > _DEMANDS_MAX:
            del self._asked_ms[min(self._asked_ms)]

    def longest(self, now_ms: int) -> int:
        """The longest retention that is still needed; 0: none."""
        self._asked_ms = {keep_ms: at_ms for keep_ms, at_ms in self._asked_ms.items() if now_ms - at_ms < keep_ms}
        return max(self._asked_ms, default=0)


class Ages:
    """Samples of the time at which a shard reached a version, to find the changes that are old enough to drop.

    The samples are valid for one range version.
    """

    def __init__(self, range_version: int) -> None:
        self.range_version = range_version
        self._samples: deque[tuple[int, int]] = deque()

    def add(self, version: int, keep_ms: int, now_ms: int) -> None:
        """Remember the present version, if it is new and the last sample is old enough."""
        if not self._samples or (
            version > self._samples[-1][1] and now_ms - self._samples[-1][0] >= keep_ms // _SAMPLES
        ):
            self._samples.append((now_ms, version))

    def reached_before(self, then_ms: int, dropped: int) -> int:
        """The latest known version that the shard had reached at that time; 0: none above `dropped`."""
        while self._samples and self._samples[0][1] <= dropped:
            self._samples.popleft()
        return max((version for at_ms, version in self._samples if at_ms <= then_ms), default=0)


class RetentionKeeper:
    """Proposes the entries that set how long each led shard keeps its changes, and that drop old changes."""

    def __init__(self, host: MultiRaft[ShardStateMachine], options: HistoryOptions) -> None:
        self._host = host
        self._options = options
        self._demands: dict[ShardId, Demands] = {}
        self._ages: dict[ShardId, Ages] = {}
        self._proposed: dict[ShardId, EntryId] = {}
        self._check_at_ms = 0

    def next_ms(self) -> int:
        """When `run` must be called next."""
        return self._check_at_ms

    def demand(self, hosted: Hosted, machine: ShardStateMachine, keep_ms: int) -> bool:
        """Note that a changefeed needs the changes kept for `keep_ms`. Return whether the shard keeps them that long.

        If it does not, try to propose the longer retention.
        """
        self._demands_of(hosted, machine).add(keep_ms, self._host.now_ms)
        if machine.history.keep_ms >= keep_ms:
            return True
        self._propose(hosted, machine, keep_ms)
        return False

    def demand_options(self, hosted: Hosted, machine: ShardStateMachine) -> None:
        """Propose the options that a shard with a history lacks, without waiting for the next check."""
        self._propose(hosted, machine, machine.history.keep_ms)

    def run(self) -> None:
        """Drop the changes that are old enough, and end the retention that no changefeed needs."""
        now_ms = self._host.now_ms
        if now_ms < self._check_at_ms:
            return
        self._check_at_ms = now_ms - now_ms % CHECK_MS + CHECK_MS
        keeping = {
            shard: (hosted, hosted.machine)
            for shard, hosted in self._host.hosted.items()
            if hosted.machine is not None and hosted.machine.history.keep_ms
        }
        for known in (self._demands, self._ages, self._proposed):
            for shard in known.keys() - keeping.keys():
                del known[shard]
        for hosted, machine in keeping.values():
            self._check(hosted, machine)

    def _check(self, hosted: Hosted, machine: ShardStateMachine) -> None:
        now_ms, keep_ms = self._host.now_ms, machine.history.keep_ms
        ages = self._ages.get(hosted.shard)
        if ages is None or ages.range_version != machine.descriptor.range_version:
            ages = self._ages[hosted.shard] = Ages(machine.descriptor.range_version)
        ages.add(machine.counter, keep_ms, now_ms)
        if hosted.replica.role is not Role.LEADER:
            return
        longest = self._demands_of(hosted, machine).longest(now_ms)
        version = ages.reached_before(now_ms - keep_ms, machine.history.dropped)
        self._propose(hosted, machine, longest, version)

    def _demands_of(self, hosted: Hosted, machine: ShardStateMachine) -> Demands:
        known, term = self._demands.get(hosted.shard), hosted.replica.term
        if known is None or known.term != term:
            known = self._demands[hosted.shard] = Demands(term, machine.history.keep_ms, self._host.now_ms)
        return known

    def _propose(self, hosted: Hosted, machine: ShardStateMachine, keep_ms: int, drop_to: int = 0) -> None:
        replica, proposed = hosted.replica, self._proposed.get(hosted.shard, EntryId(0, 0))
        is_pending = proposed.term == replica.term and proposed.index > replica.applied
        if is_pending or not replica.is_current or machine.merging.state.frozen is not None:
            return
        range_version = machine.descriptor.range_version
        wanted = self._options.added_to(SetChangeRetention(range_version, keep_ms, drop_to), machine)
        if wanted == SetChangeRetention(range_version, machine.history.keep_ms, 0):  # it would change nothing
            return
        entry = self._host.activate(hosted).propose(EntryKind.CHANGE_RETENTION, encode(wanted))
        if entry is not None:
            self._proposed[hosted.shard] = EntryId(entry.index, entry.term)
