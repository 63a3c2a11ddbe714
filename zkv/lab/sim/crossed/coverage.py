"""Counts which events hit which uses. An event hits a use that is in progress on its shards while the event lasts."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import partition_key


class Place(NamedTuple):
    """The row on which a use works. Without `key`, the use works on the whole table."""

    table: str
    key: bytes | None = None


class Shard(NamedTuple):
    """A shard as the coordinator had it at some time, and the name of its table."""

    table: str
    info: ShardDescriptor

    def has(self, place: Place) -> bool:
        """Whether this shard owns the place's row. Without a key, whether the shard is in the place's table."""
        if place.table != self.table:
            return False
        return place.key is None or self.info.owns(partition_key(Partitioner(self.info.partitioner), place.key))


@dataclass(slots=True, eq=False)
class Activity:
    """A use that is in progress, and the rows or tables on which it works."""

    use: str
    places: Sequence[Place]


@dataclass(slots=True, eq=False)
class Occurrence:
    """An event that is in progress on some shards, and the uses that it has met. It counts only with `took_effect`."""

    shards: Sequence[Shard]
    took_effect: bool = False
    uses: dict[str, None] = field(default_factory=dict)

    def meet(self, activity: Activity) -> None:
        """Add the activity's use to `uses` if it works on one of the shards of this event."""
        if activity.use not in self.uses and any(
            shard.has(place) for shard in self.shards for place in activity.places
        ):
            self.uses[activity.use] = None


class Coverage:
    """Counts in `hits` how often each event has hit each use in a run. An occurrence counts at most once for a use."""

    def __init__(self) -> None:
        self.hits: dict[str, dict[str, int]] = {}
        self.activities: list[Activity] = []
        self._occurrences: list[Occurrence] = []

    @contextmanager
    def using(self, use: str, places: Sequence[Place]) -> Iterator[None]:
        """Mark the use as in progress on these places during the block, so that events there count as hits."""
        activity = Activity(use, places)
        self.activities.append(activity)
        for occurrence in self._occurrences:
            occurrence.meet(activity)
        try:
            yield
        finally:
            self.activities.remove(activity)

    @contextmanager
    def occurring(self, event: str, shards: Sequence[Shard]) -> Iterator[Occurrence]:
        """Mark the event as in progress on these shards during the block, and yield its occurrence.

        If the block sets `took_effect`, each use that worked on these shards meanwhile counts as one hit.
        """
        occurrence = Occurrence(shards)
        self._occurrences.append(occurrence)
        for activity in self.activities:
            occurrence.meet(activity)
        try:
            yield occurrence
        finally:
            self._occurrences.remove(occurrence)
            for use in occurrence.uses if occurrence.took_effect else ():
                row = self.hits.setdefault(use, {})
                row[event] = row.get(event, 0) + 1

    def strike(self, event: str, shards: Sequence[Shard]) -> None:
        """Count an event that has no duration: it hits the uses that are in progress on these shards now."""
        with self.occurring(event, shards) as occurrence:
            occurrence.took_effect = True
