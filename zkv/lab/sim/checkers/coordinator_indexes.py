"""Checks the indexes and sums that a coordinator updates incrementally, by computing them again from all shards."""

from collections.abc import Mapping

from zkv.core.coordinator.placement_driver import PlacementDriver
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.shard.descriptor import members_of
from zkv.lab.sim.environment.world import InvariantViolation


class IndexChecker:
    """Checks each coordinator once for each version of its map."""

    def __init__(self) -> None:
        self._checked: dict[str, tuple[int, int]] = {}

    def check(self, name: str, driver: PlacementDriver) -> None:
        """Recompute a coordinator's indexes if its map has a new version. Raises InvariantViolation if they differ."""
        version = (driver.state.map.incarnation, driver.state.map.version)
        if version != self._checked.get(name):
            self._checked[name] = version
            check_indexes(name, driver)


def check_indexes(name: str, driver: PlacementDriver) -> None:
    """Raise InvariantViolation if an index of the coordinator differs from its recomputed value."""
    shard_map, reports = driver.state.map, driver.reports
    _compare(name, shard_map.indexes(), IndexedMap(shard_map.snapshot()).indexes())
    members = {member.replica for info in shard_map.shards.values() for member in members_of(info)}
    others = {replica for stored in reports.by_node.values() for replica in stored if replica not in members}
    found = {report.replica for _, report in reports.non_members(shard_map)}
    _compare(name, {"non_members": found}, {"non_members": others})
    _compare(name, *driver.split_scheduler.kept_and_recomputed(driver.state))


def _compare(name: str, kept: Mapping[str, object], recomputed: Mapping[str, object]) -> None:
    for index, value in recomputed.items():
        if kept[index] != value:
            raise InvariantViolation(f"{name}: its index {index} is {kept[index]!s:.200}, not {value!s:.200}")
