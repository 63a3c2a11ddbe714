"""Tells from which cluster a backup is, and its time by that cluster's clock, whatever date this machine has."""

from functools import partial
from typing import Final

from msgspec.structs import replace

import zkv
from zkv.backup.ageing import Ageing, saved_ms
from zkv.backup.format import Header, Origin
from zkv.backup.points.timeline import shown_time
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import run
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.errors import NotPossible, Unavailable
from zkv.net.machine import now_ms

_BEHIND_MAX_MS: Final = 3_600_000  # a smaller difference between two sites must not stop a recovery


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


def ageing_by_clock_of(client: zkv.Client, header: Header) -> Ageing:
    """Return what takes this backup's age from its TTLs.

    Raises Unavailable if the cluster's time is unknown, and NotPossible if it is clearly before the backup's.
    """
    time = ClusterTime(surroundings())
    try:
        run(client.ask, time.read_ms())
    except Unavailable as error:
        raise Unavailable(error.what, advice="see `zkv health`, or restore the saved TTLs by --keep-ttls") from error
    if header.origin.time_ms > time.now_ms() + _BEHIND_MAX_MS:
        what = f"the backup is of {shown_time(saved_ms(header))}, but the cluster's time is {shown_time(time.now_ms())}"
        raise NotPossible(what, advice="correct its clocks, or restore the saved TTLs by --keep-ttls")
    return Ageing(partial(_elapsed_ms, now_ms() - (time.now_ms() - saved_ms(header))))


def _elapsed_ms(since_ms: int) -> int:
    """All processes of a host share the monotonic clock, so another one can use the Ageing too."""
    return now_ms() - since_ms
