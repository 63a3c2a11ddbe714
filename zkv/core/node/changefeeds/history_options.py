"""Decides which options a leader logs for the history of its shard: its size, its sequences, and its drops."""

from zkv.core.node.changefeeds.document_changes import has_documents
from zkv.core.node.survey import StoredSettings
from zkv.core.protocol.settings import HISTORY_BYTES
from zkv.core.shard.changefeed.dropped_groups import newest_groups
from zkv.core.shard.changefeed.records import (
    GroupDrop,
    HistorySize,
    SetChangeRetention,
    SetGroupOptions,
    SetHistoryOptions,
)
from zkv.core.shard.changefeed.selection import group_of
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower


class HistoryOptions:
    """Only the leader reads the cluster's setting. The replicas get it by the log, so all drop the same changes."""

    def __init__(self, follower: MapFollower) -> None:
        self._follower = follower

    def follow(self, settings: StoredSettings) -> None:
        """Take the node's knowledge of the cluster. The node calls this before its first turn."""
        self._settings = settings

    def added_to(self, entry: SetChangeRetention, machine: ShardStateMachine) -> SetChangeRetention:
        """Return the entry with the options that the shard lacks, or unchanged if there are none.

        A leader with an outdated copy of the settings does not undo what an earlier leader has logged.
        """
        copy, history = self._settings.copy, machine.history
        size = HistorySize(copy.version, copy.chosen.get(HISTORY_BYTES.name, history.size.bytes_max))
        resizes = size.version > history.size.version and size.bytes_max != history.size.bytes_max
        is_of_documents = has_documents(self._follower, machine)
        separates = not history.separates_apps and is_of_documents
        fields = (entry.range_version, entry.keep_ms, entry.drop_to, separates, size if resizes else None)
        if is_of_documents:
            joins, drop = not history.tenant_parts, group_drop(machine)
            lists = history.index is not None and not history.dropped_groups.is_kept
            if joins or lists or drop is not None:
                return SetGroupOptions(*fields, joins, lists, drop)
        return SetHistoryOptions(*fields) if resizes or separates else entry


def group_drop(machine: ShardStateMachine) -> GroupDrop | None:
    """Return the drop that brings the main sequence back to its size, if one is due and the index has its groups."""
    history, own = machine.history, machine.descriptor
    version, index = history.surplus, history.index
    if not version or index is None or not history.is_indexed:
        return None
    lowest = group_of(own.start)
    changed = [one for one in index.last_changes(version) if lowest <= one[0] and (not own.end or one[0] < own.end)]
    groups, unlisted = newest_groups(changed)
    return GroupDrop(version, tuple(groups), unlisted)
