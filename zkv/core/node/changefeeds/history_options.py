"""Decides which options a leader logs for the history of its shard: its size, and whether app rows are kept apart."""

from zkv.core.node.changefeeds.document_changes import has_documents
from zkv.core.node.survey import StoredSettings
from zkv.core.protocol.settings import HISTORY_BYTES
from zkv.core.shard.changefeed.records import HistorySize, SetChangeRetention, SetHistoryOptions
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
        separates = not history.separates_apps and has_documents(self._follower, machine)
        if not (resizes or separates):
            return entry
        return SetHistoryOptions(
            entry.range_version, entry.keep_ms, entry.drop_to, separates, size if resizes else None
        )
