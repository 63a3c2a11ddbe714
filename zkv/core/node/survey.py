"""What a node keeps and reports for the recovery of its cluster."""

from typing import Final

import msgspec

from zkv.core.multiraft.multiraft import Effects, MultiRaft
from zkv.core.node.registration import CoordinatorSession
from zkv.core.node.stats.shard_stats import complete_ms_ago, may_merge
from zkv.core.protocol.cluster_recovery import CopyState, NodeSurvey, SettingsCopy
from zkv.core.shard.key_layout import KvReader
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.messages import with_finished
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import ReplicaId

_SETTINGS_ROW: Final = b"o"


class StoredSettings:
    """The node's copy of the cluster's settings, for a coordinator that has lost them."""

    def __init__(self, rows: KvReader) -> None:
        self._rows = rows
        self.copy = SettingsCopy(0)

    def load(self) -> None:
        """Load the stored copy, if there is one."""
        stored = self._rows.get(_SETTINGS_ROW)
        if stored is not None:
            self.copy = msgspec.msgpack.decode(stored, type=SettingsCopy)

    def adopt(self, copy: SettingsCopy, effects: Effects) -> SettingsCopy:
        """Store the copy unless it is outdated, and return the confirmation for the coordinator."""
        if copy.version > self.copy.version:
            effects.changes[_SETTINGS_ROW] = msgspec.msgpack.encode(copy)
            effects.flush_engine |= copy.settings != self.copy.settings or copy.chosen != self.copy.chosen
            self.copy = copy
        return SettingsCopy(copy.version)

    def report(self) -> list[SettingsCopy]:
        """Return a message with the copy. Empty: there is none."""
        return [self.copy] if self.copy.version else []


def node_survey(
    request: int, cluster: int, session: CoordinatorSession, host: MultiRaft[ShardStateMachine], held: ShardMap | None
) -> NodeSurvey:
    """Return the reply to a SurveyRequest."""
    copies: dict[ReplicaId, CopyState] = {}
    for hosted in host.hosted.values():
        last, age_ms = hosted.replica.last, complete_ms_ago(hosted, host.now_ms)
        copies[hosted.replica.id] = CopyState(hosted.damaged is None, last.term, last.index, age_ms, may_merge(hosted))
    register = session.register(cluster, host.hosted.values())
    return NodeSurvey(request, register, with_finished(held.snapshot(), 0) if held is not None else None, copies)
