"""Delays the creation of a replica until the node's shard map has its table.

The flush that stores the replica then also stores the table's name, so a recovery of the map always finds that name.
"""

from zkv.core.protocol.messages import CreateReplica, MapRequest
from zkv.core.shardmap.map_follower import MapFollower
from zkv.ids import ReplicaId


class EarlyCreations:
    """The commands that have overtaken the broadcast of their table. The coordinator repeats any that are dropped."""

    def __init__(self, follower: MapFollower) -> None:
        self._follower = follower
        self.waiting: dict[ReplicaId, CreateReplica] = {}

    def is_early(self, command: CreateReplica) -> bool:
        """Whether the node has a map that is older than the command's table. Ids of tables only rise."""
        held, table = self._follower.map, command.info.table
        return held is not None and table not in held.tables and table > max(held.tables, default=0)

    def delay(self, command: CreateReplica) -> list[MapRequest]:
        """Keep the command. If it is a repetition, the broadcast seems lost: return a request for the map."""
        is_repeated = command.replica in self.waiting
        if is_repeated:
            self.waiting.clear()  # one request serves all commands of this round
        self.waiting[command.replica] = command
        return [MapRequest(0)] if is_repeated else []

    def take_due(self) -> list[CreateReplica]:
        """Remove and return the commands that need not wait any more."""
        due = [command for command in self.waiting.values() if not self.is_early(command)]
        for command in due:
            del self.waiting[command.replica]
        return due
