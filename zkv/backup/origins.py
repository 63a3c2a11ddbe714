"""Tells from which cluster a backup is, and its time by that cluster's clock, whatever date this machine has."""

from msgspec.structs import replace

import zkv
from zkv.backup.format import Header, Origin
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import run
from zkv.core.apps.tasks.cluster_time import ClusterTime


class Origins:
    """Gives the headers of one cluster's backups their origin. It compares the clocks only now and then."""

    def __init__(self, client: zkv.Client) -> None:
        self._client = client
        self._time = ClusterTime(surroundings())

    def added_to(self, header: Header) -> Header:
        """Return the header of a snapshot that was just taken, with its origin. If no clocks agree, it has no time."""
        run(self._client.ask, self._time.compare_if_overdue())
        time_ms = self._time.now_ms() if self._time.is_known else 0
        return replace(header, origin=Origin(self._client.shard_map().cluster, time_ms))
