"""Keeps the replicas of a shard on different machines, or as evenly spread as the machines allow.

Zones do that already while there are enough of them, because a machine lies in one zone. These rules cover the rest.
"""

from collections.abc import Collection, Iterable

from zkv.ids import machine_of


def on_machine_of(node: str, others: Iterable[str]) -> int:
    """Return how many of the `others` are on the machine of this node."""
    return [machine_of(other) for other in others].count(machine_of(node))


def crowds_a_machine(owners: Iterable[str], source: str, target: str) -> bool:
    """Whether a replica would share its machine with more replicas of its shard after this move than before."""
    others = [node for node in owners if node != source]
    return on_machine_of(target, others) > on_machine_of(source, others)


def fewest_on_a_machine(owners: Collection[str], nodes: Iterable[str]) -> int:
    """Return the least number of `owners` with which one more replica, on one of the `nodes`, shares its machine."""
    fewest = len(owners)
    for node in nodes:
        if node not in owners:
            fewest = min(fewest, on_machine_of(node, owners))
        if not fewest:
            break
    return fewest
