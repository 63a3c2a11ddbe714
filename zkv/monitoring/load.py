"""Collects the recent load of all nodes and gateways by owner, for `zkv top` and the console."""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec

from zkv.core.client import admin
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Steps
from zkv.core.load.ledger import Amounts, Load, Source
from zkv.core.load.owner import printable
from zkv.errors import ZkvError
from zkv.monitoring.gateways import read_gateways

MEASURES: Final = {"requests": "requests_per_s", "bytes": "bytes_per_s", "time": "busy_s_per_s"}


class ClusterLoad(NamedTuple):
    """The loads that the processes report. `missing` names those that are silent, or too old to count."""

    loads: list[Load]
    missing: list[str]

    def rows(self, by: Sequence[str] = Source._fields, order: str = "requests") -> list[dict[str, Any]]:
        """Return the sums by these fields of `Source`, the heaviest first. `order` is a key of MEASURES."""
        sums: dict[tuple[str, ...], Amounts] = {}
        for load in self.loads:
            names = tuple([printable(getattr(load.source, field)) for field in by])
            sums[names] = load.per_s.plus(sums.get(names, Amounts()))
        rows: list[dict[str, Any]] = []
        for names, amounts in sorted(sums.items()):
            values = [*names, *[round(one, 6) for one in amounts]]
            rows.append(dict(zip([*by, *MEASURES.values(), "delayed_s_per_s"], values, strict=True)))
        measure = MEASURES[order]
        total = sum([row[measure] for row in rows])
        for row in rows:
            row["share"] = round(row[measure] / total, 4) if total else 0.0
        return sorted(rows, key=lambda row: -row[measure])


def read_load(cluster: int) -> Steps[ClusterLoad]:
    """Ask the nodes, and read the reports of the gateways. Raises ZkvError."""
    found = ClusterLoad([], [])
    answers = yield admin.load()
    for node, answer in sorted(answers.items()):
        if answer:
            found.loads.extend(msgspec.convert(answer["load"], list[Load]))
        else:
            found.missing.append(f"node {node}")
    try:
        gateways = yield from read_gateways(cluster)
    except ZkvError as error:
        if not is_temporary(error):
            raise
        found.missing.append("all gateways")
        return found
    for gateway in gateways:
        if gateway.is_up:
            found.loads.extend(gateway.report.load)
        else:
            found.missing.append(f"gateway {gateway.report.name}")
    return found
