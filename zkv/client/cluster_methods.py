"""The methods of the synchronous client that read or change tables, shards and nodes."""

import time
from typing import TypeVar

from zkv.client.future import ResultFuture
from zkv.core.access.rules import AccessRules
from zkv.core.client import admin
from zkv.core.client.durations import Duration
from zkv.core.client.operations import Bytes
from zkv.core.client.request import Request
from zkv.core.shardmap.messages import MapSnapshot

T = TypeVar("T")


class ClusterMethods:
    """A part of Client, which has `ask`."""

    def ask(self, request: Request[T], *, timeout_s: Duration | None = None) -> ResultFuture[T]:
        """Submit a request and return its future at once."""
        raise NotImplementedError

    def drop_table(self, name: str, *, timeout_s: Duration | None = None) -> None:
        """Drop a table and all its rows."""
        self.ask(admin.drop_table(name), timeout_s=timeout_s).result()

    def merge_shards(self, name: str, at: Bytes, *, timeout_s: Duration | None = None) -> None:
        """Merge the two shards of a range table that meet at the key `at`.

        Requests to the right one wait for a moment. If no shard begins at `at`, nothing changes.
        """
        self.ask(admin.merge_shards(name, at), timeout_s=timeout_s).result()

    def split_table(self, name: str, at: Bytes, *, timeout_s: Duration | None = None) -> None:
        """Split the shard of a range table that owns the key `at`. The new shard begins at this key."""
        self.ask(admin.split_table(name, at), timeout_s=timeout_s).result()

    def move_replica(self, shard: int, source: str, target: str, *, timeout_s: Duration | None = None) -> None:
        """Start to move a shard's replica from the node `source` to the node `target`. It continues as an operator."""
        self.ask(admin.move_replica(shard, source, target), timeout_s=timeout_s).result()

    def transfer_leadership(self, shard: int, target: str, *, timeout_s: Duration | None = None) -> None:
        """Let the replica on the node `target` lead the shard."""
        self.ask(admin.transfer_leadership(shard, target), timeout_s=timeout_s).result()

    def status(self, *, timeout_s: Duration | None = None) -> dict[str, admin.Statistics | None]:
        """Return the statistics of every node and coordinator, by id; None for one that does not reply."""
        return self.ask(admin.status(), timeout_s=timeout_s).result()

    def shard_map(self, *, timeout_s: Duration | None = None) -> MapSnapshot:
        """Return this client's copy of the shard map: tables, nodes and shards."""
        return self.ask(admin.shard_map(), timeout_s=timeout_s).result()

    def access_rules(self, *, timeout_s: Duration | None = None) -> AccessRules:
        """Return the users and roles of the cluster. It needs the right to administer the cluster."""
        rules = self.ask(admin.access_rules(), timeout_s=timeout_s).result()
        rules.wall_s = time.time
        return rules
