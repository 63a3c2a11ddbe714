"""The plan of `distinct` by an index on its field. It reads one document for each value."""

from collections.abc import Sequence
from typing import NamedTuple

from zkv.documents.collation import Collation
from zkv.documents.query.index_ranges import names_place
from zkv.documents.store.catalogue.index_library_versions import is_readable
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.special_indexes import Spec
from zkv.documents.store.sources.combined_source import CombinedSource
from zkv.documents.store.sources.distinct_source import DistinctSource
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource
from zkv.documents.store.sources.sources import KeyRange, Scan, Source


class _OneOfEach(NamedTuple):
    """A `Reader` of one document for each value of the index field at `place`: see DistinctSource."""

    scan: Scan
    place: int

    @property
    def indexes(self) -> Sequence[Index]:
        return (self.scan.by,)

    def source(self, opened: OpenCollection, run_all: RunAll) -> Source:
        buckets = opened.buckets
        sources = [CompleteSource(opened, DistinctSource(opened, one, self.scan, self.place)) for one in buckets]
        return CombinedSource(sources, None, run_all)

    def stage(self) -> Document:
        by = self.scan.by
        entries = {"stage": "DISTINCT_SCAN", "keyPattern": by.key_pattern, "indexName": by.name}
        return {"stage": "FETCH", "inputStage": entries}


def distinct_plan(
    collection: Collection, path: str, spec: Spec, collation: Collation | None, plans: Sequence[Plan]
) -> Plan | None:
    """Plan `distinct` on an index that has the values at `path`, or return None if no index serves.

    `plans` are the ordinary plans for the filter `spec`. With a filter, the index ranges must hold exactly the matches.
    The index must then have no arrays, whose other elements would be outside the ranges.
    """
    if spec:
        exact = [plan.scans[0] for plan in plans if plan.is_covered and len(plan.scans) == 1]
        scans = [scan for scan in exact if scan.test is None and not scan.by.is_multikey]
    else:
        whole = [one for one in collection.ready_indexes if one.partial_filter is None and one.fields[0][0] == path]
        scans = [Scan(one, (KeyRange(),)) for one in whole if not one.options.get("hidden") and is_readable(one)]
    for scan in scans if not names_place(path) else ():
        index, paths = scan.by, [name for name, _ in scan.by.fields]
        if path in paths and not index.kind and not index.is_unique and index.collation == collation:
            return Plan(_OneOfEach(scan, paths.index(path)), is_exact=True, needs_filter=bool(spec))
    return None
