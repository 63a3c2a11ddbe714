"""Computes how many replicas each node should hold.

A node's fair share follows its weight. But a shard has at most one replica on a node, and one in a zone while there are
enough zones. What a heavy node or zone cannot hold is distributed over the others.
"""

from collections.abc import Mapping, Sequence
from typing import Protocol


class Weighted(Protocol):
    """The properties of a node that placement uses."""

    @property
    def id(self) -> str: ...

    @property
    def weight(self) -> float: ...


def fair_shares(weights: Mapping[str, float], total: float, most: float) -> dict[str, float]:
    """Return each name's part of `total` by its weight, but at most `most`.

    What exceeds `most` goes to the others (water-filling).
    """
    shares: dict[str, float] = {}
    remaining = dict(weights)
    unassigned = min(total, most * len(weights))
    while remaining:
        weight = sum(remaining.values())
        capped = [name for name, own in remaining.items() if unassigned * own / weight >= most]
        if not capped:
            shares.update({name: unassigned * own / weight for name, own in remaining.items()})
            break
        for name in capped:
            shares[name] = most
            del remaining[name]
        unassigned -= most * len(capped)
    return shares


def fair_by_zone(nodes: Sequence[Weighted], zones: Mapping[str, str], shards: int, replicas: int) -> dict[str, float]:
    """Return how many of a table's `shards * replicas` replicas each node should hold, by weights and zones."""
    members: dict[str, dict[str, float]] = {}
    for node in nodes:
        members.setdefault(zones[node.id], {})[node.id] = node.weight
    total = float(shards * replicas)
    if len(members) < replicas:
        return _fair_over_few_zones(members, total, shards)
    fair: dict[str, float] = {}
    weights = {zone: sum(own.values()) for zone, own in members.items()}
    for zone, share in fair_shares(weights, total, shards).items():
        fair.update(fair_shares(members[zone], share, shards))
    return fair


def _fair_over_few_zones(members: Mapping[str, Mapping[str, float]], total: float, shards: int) -> dict[str, float]:
    """Return the fair shares if there are fewer zones than replicas.

    Every shard then has a replica in every zone, so a zone holds at least `shards` replicas.
    """
    fair: dict[str, float] = {}
    free = dict(members)
    unassigned = total
    while True:
        shares = fair_shares(
            {node: weight for own in free.values() for node, weight in own.items()}, unassigned, shards
        )
        short = [zone for zone, own in free.items() if sum(shares[node] for node in own) < shards]
        if not short:
            return fair | shares
        for zone in short:
            fair.update(fair_shares(free.pop(zone), shards, shards))
            unassigned -= shards
