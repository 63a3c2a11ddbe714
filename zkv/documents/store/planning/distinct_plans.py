"""The plans of `distinct` and of some `$group`s, which jump in an index and read one document for each value."""

from collections.abc import Sequence
from itertools import accumulate
from typing import Final, NamedTuple

from zkv.documents.aggregation.group_firsts import Firsts
from zkv.documents.collation import Collation
from zkv.documents.query.index_ranges import names_place
from zkv.documents.store.catalogue.index_library_versions import is_readable
from zkv.documents.store.indexes.companions import without_hidden
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.planning.candidate_plans import make_plans
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.special_indexes import Spec
from zkv.documents.store.sources.combined_source import CombinedSource
from zkv.documents.store.sources.counted_source import CountedSource
from zkv.documents.store.sources.distinct_source import DistinctSource, Jumps
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource
from zkv.documents.store.sources.sources import KeyRange, Scan, Source

_GROUP_ENTRIES_MIN: Final = 16  # a scan reads smaller groups more cheaply than jumps do


class _OneOfEach(NamedTuple):
    """A `Reader` of one document for each value of some index fields: see DistinctSource and CountedSource."""

    jumps: Jumps
    counts: bool = False

    @property
    def indexes(self) -> Sequence[Index]:
        return (self.jumps.scan.by, *self.jumps.guards)

    def source(self, opened: OpenCollection, run_all: RunAll) -> Source:
        buckets = opened.buckets
        sources = [
            CountedSource(opened, one, self.jumps)
            if self.counts
            else CompleteSource(opened, DistinctSource(opened, one, self.jumps))
            for one in buckets
        ]
        return CombinedSource(sources, None, run_all)

    def stage(self) -> Document:
        by = self.jumps.scan.by
        entries = {
            "stage": "COUNT_SCAN" if self.counts else "DISTINCT_SCAN",
            "keyPattern": by.key_pattern,
            "indexName": by.name,
        }
        return {"stage": "FETCH", "inputStage": entries}


def distinct_plan(
    collection: Collection, wanted: str | Firsts, spec: Spec, collation: Collation | None, plans: Sequence[Plan]
) -> Plan | None:
    """Plan `distinct` of a path, or the first documents of groups. Returns None if no index serves.

    `plans` are the ordinary plans for the filter `spec`. With a filter, the index ranges must hold exactly the matches.
    The index must then have no arrays, whose other elements would be outside the ranges.
    """
    paths = (wanted,) if isinstance(wanted, str) else wanted.paths
    usable = [one for one in without_hidden(collection.usable_indexes) if is_readable(one)]
    whole = [one for one in usable if one.partial_filter is None and not one.kind]
    is_covered = plans[0].is_covered and plans[0].scans[0].by.kind != "text"  # a search takes no hint
    if spec and isinstance(wanted, Firsts) and is_covered:  # the best index for the filter can lack the order
        plans = [
            make_plans(collection, spec, {}, one, collation, has_limit=False)[0] for one in whole if not one.is_sparse
        ]
    if spec:
        exact = [plan.scans[0] for plan in plans if plan.is_covered and len(plan.scans) == 1]
        scans = [scan for scan in exact if scan.test is None and not scan.by.is_multikey]
    else:
        scans = [Scan(one, (KeyRange(),)) for one in whole if one.fields[0][0] in paths]
    for scan in scans if not any(map(names_place, paths)) else ():
        index, fields = scan.by, [name for name, _ in scan.by.fields]
        if not set(paths) <= set(fields) or index.kind or index.collation != collation:
            continue
        plain = Jumps(scan, tuple(map(fields.index, paths)))
        if isinstance(wanted, str):
            jumps = None if index.is_unique else plain
        else:
            jumps = _for_groups(collection, wanted, plain)
        if jumps is not None:
            counts = isinstance(wanted, Firsts) and wanted.counts
            return Plan(_OneOfEach(jumps, counts), is_exact=True, needs_filter=bool(spec))
    return None


def _for_groups(collection: Collection, wanted: Firsts, jumps: Jumps) -> Jumps | None:
    """Adapt the jumps so that they find the first document of each group, or return None if they cannot."""
    index, guards, count = jumps.scan.by, array_guards(collection, wanted.paths), max(jumps.places) + 1
    if guards is None or index.is_multikey or index.is_sparse or (index.is_unique and collection.is_sharded):
        return None
    if wanted.counts and index.collation is not None:  # its keys can be approximate
        return None
    equal = dict(index.fields[:count])
    order = [(path, descending) for path, descending in wanted.order if path not in equal]
    for reverse in (False, True):
        if order == [(path, descending != reverse) for path, descending in index.fields[count:][: len(order)]]:
            return jumps._replace(reverse=reverse, guards=guards, is_ordered=True)
    return None


def array_guards(collection: Collection, paths: Sequence[str]) -> tuple[Index, ...] | None:
    """Return indexes that are empty only if these paths have no arrays, or None if nothing can show that.

    `[5]` is another group than `5`, but has the same entry, and does not make an index multikey. A shard key that
    places documents has no arrays. Each other field on the way needs a partial index of `{$type: "array"}`.
    """
    free = _fields_to(list(collection.declared_key or ())) if collection.placement else set()
    plain = [one for one in collection.usable_indexes if not one.kind and not one.is_sparse and is_readable(one)]
    guards = []
    for path in sorted(_fields_to(paths) - free):
        guard = next((one for one in plain if one.partial_filter == {path: {"$type": "array"}}), None)
        if guard is None:
            return None
        guards.append(guard)
    return tuple(guards)


def _fields_to(paths: Sequence[str]) -> set[str]:
    return {field for path in paths for field in accumulate(path.split("."), "{}.{}".format)}


def jumps_far(plan: Plan, collection: Collection, buckets: Sequence[int], run_all: RunAll) -> Steps[bool]:
    """Estimate by the first entries of these buckets whether the plan skips enough to be cheaper than a scan."""
    if not isinstance(plan.reader, _OneOfEach):
        return False
    opened = OpenCollection(collection)
    samples = yield from run_all([DistinctSource(opened, one, plan.reader.jumps).sample() for one in buckets])
    return sum(entries - _GROUP_ENTRIES_MIN * firsts for entries, firsts in samples) > 0
