"""Gives the unique appends of a commit their keys in the client, where a leader cannot; see `unique_appends`.

That takes one round of probes, which return the version counter for each prefix. A transaction in parts always needs
it: only appends with keys can be divided among parts and keep their order, and no part is repeated after a decline.
"""

from collections.abc import Sequence
from typing import cast

from zkv.core.client.transactions.parts import Commit, Part
from zkv.core.shard.atomic_batch import AppendUnique, AtomicOperation, RaiseVersion
from zkv.core.shard.commands import ConditionError, Failed
from zkv.core.shard.unique_appends import as_put
from zkv.ids import TableId


def was_declined(commit: Commit, results: Sequence[object]) -> bool:
    """Whether an attempt with these results has failed at a unique append."""
    if Failed not in map(type, results):
        return False
    for (_, operation), result in zip(commit.request.items, results, strict=True):
        if type(operation) is AppendUnique and type(result) is Failed and result.reason == ConditionError.VERSION:
            return True
    return False


def begin_probes(commit: Commit) -> None:
    """Start over with one probe for each prefix. The caller sends them all."""
    items = enumerate(commit.request.items)
    places = {(table, one.key): place for place, (table, one) in items if isinstance(one, AppendUnique)}
    probes = []
    for (table, prefix), place in places.items():
        probes.append(Part(commit, table, TableId(0), (place,), (RaiseVersion(prefix, 0),)))
    commit.begin(probes)
    commit.is_probe, commit.unfinished = True, len(probes)


def end_probes(commit: Commit) -> None:
    """Replace the unique appends of the request by puts, after all probes have succeeded."""
    counters = {(part.table, part.key): cast(int, commit.results[part.places[0]]) for part in commit.parts}
    items: list[tuple[str, AtomicOperation]] = []
    for table, one in commit.request.items:
        items.append((table, as_put(one, counters[table, one.key]) if isinstance(one, AppendUnique) else one))
    commit.request.items, commit.lacks_keys = tuple(items), False
