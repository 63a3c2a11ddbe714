"""Which keys each running process has loaded, and which processes other keys would cut off."""

from collections.abc import Mapping
from typing import NamedTuple

from zkv.monitoring.cluster_state import ClusterState


class KeyHolder(NamedTuple):
    """A process with the `Keys.ids` of its file. If they are not known, `unknown` says why."""

    role: str
    name: str
    ids: tuple[str, ...] = ()
    unknown: str = ""

    def is_cut_off_by(self, ids: list[str]) -> bool:
        """Whether this process is known to refuse a process with these keys, or to be refused by it."""
        return not self.unknown and not (ids[0] in self.ids and self.ids[0] in ids)

    def row(self) -> dict[str, object]:
        """Return the line of the process in the output of `zkv keys`."""
        uses, also, *_ = (*self.ids, None, None)
        state = "known" if self.ids else "no keys"
        if self.unknown:
            state = f"unknown: {self.unknown}"
        return {"process": self.name, "role": self.role, "uses": uses, "also_accepts": also, "state": state}


def key_holders(state: ClusterState, answers: Mapping[str, Mapping[str, object] | None]) -> list[KeyHolder]:
    """Return all coordinators, nodes and gateways. `answers` has the statuses from which `state` was made."""
    group = {one.get("coordinator"): one for one in answers.values() if one and one.get("role") == "coordinator"}
    holders = [_holder("coordinator", member.name, group.get(member.name)) for member in state.members]
    holders += [_holder("node", name, answers.get(name)) for name in sorted(state.map.nodes)]
    if state.gateways is None:
        return [*holders, KeyHolder("gateway", "*", unknown="the reports of the gateways are unavailable")]
    for gateway in state.gateways:
        status = {"key_ids": gateway.report.key_ids} if gateway.is_up else None
        holders.append(_holder("gateway", gateway.report.name, status))
    return holders


def _holder(role: str, name: str, status: Mapping[str, object] | None) -> KeyHolder:
    if status is None:
        return KeyHolder(role, name, unknown="it does not answer")
    ids = status.get("key_ids")
    if not isinstance(ids, str):
        return KeyHolder(role, name, unknown="its release does not report keys")
    return KeyHolder(role, name, tuple(ids.split()))
