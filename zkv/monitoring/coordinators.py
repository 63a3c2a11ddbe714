"""Lists the members of the coordinator group with their state, including members that do not answer."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from zkv.monitoring.process_status import CoordinatorStatus


class Coordinator(NamedTuple):
    """A member of the coordinator group.

    `state` is `up`, `down`, or `lost` while a member that has lost its data directory is being replaced. `status` is
    the member's own answer, or None if it gave none.
    """

    name: str
    address: str
    role: str | None
    state: str
    status: CoordinatorStatus | None = None

    def row(self) -> dict[str, object]:
        """Return the member's line in the output of `zkv coordinators`."""
        status = self.status or CoordinatorStatus()
        return {
            "id": self.name,
            "state": self.state,
            "role": self.role,
            "address": self.address,
            "version": status.version,
            "uptime_s": status.uptime_s,
            "restarts": status.restarts,
            "memory_bytes": status.memory_bytes,
            "disk_free_bytes": status.disk_free_bytes,
        }


def coordinators_of(statuses: Mapping[str, CoordinatorStatus], addresses: Iterable[str]) -> list[Coordinator]:
    """Return the members of the coordinator group, sorted by name, without those that are leaving.

    `statuses` has the answers of the coordinators that have answered. The leader's answer says which members are up;
    without a leader, those that have answered count as up. If none has answered, the names are unknown, and the
    `addresses` from the shard map are used as names.
    """
    if not statuses:
        return [Coordinator(address, address, None, "down") for address in addresses]
    best = max(statuses.values(), key=lambda one: (one.leading, bool(one.coordinators), one.term, one.map_version))
    found: dict[str, Coordinator] = {}
    for member in best.coordinators:
        status = statuses.get(member.name)
        if member.state == "leaving" or (member.name in found and member.state == "up"):
            continue  # a lost member is listed together with its replacement
        is_up = member.state == "up" if best.leading else status is not None
        state = "lost" if member.state == "lost" else "up" if is_up else "down"
        found[member.name] = Coordinator(member.name, member.address, member.role, state, status)
    return [found[name] for name in sorted(found)]
