"""Lets the index entries of a plan stand in for its results, so that a skip reads no documents."""

from collections.abc import Sequence

from zkv.documents.store.layout import limits
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.plan_comparison import Contest
from zkv.documents.store.reading.moved_documents import MovesSource
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import IndexSource, Source


def result_entries(
    opened: OpenCollection, plan: Plan, run_all: RunAll, *, has_sort: bool, needs_only_ids: bool
) -> Sequence[IndexSource]:
    """Create the plan's sources of entries if these list the results. Otherwise there are none."""
    entries = plan.merged_entries(opened, run_all) if plan.lists_results(has_sort=has_sort) else ()
    for source in entries:
        source.needs_only_ids = needs_only_ids
    return entries


def skip_ids(
    opened: OpenCollection, entries: IndexSource, source: Source | None, contest: Contest | None, skip: int, wanted: int
) -> Steps[list[bytes]]:
    """Skip up to `skip` matches of one page of the `entries` of `source`, and return their encoded `_id`s."""
    opened.is_confirmed = False  # so the read begins again if the index becomes multikey meanwhile
    before = opened.keys_examined
    rows = min(wanted, limits.PAGE_ROWS, wanted if contest is None else contest.page_rows)
    if isinstance(source, MovesSource):
        yield from source.begin()
    passed = yield from entries.skip(skip, rows)
    if isinstance(source, MovesSource):
        source.met.update(passed)
    if contest is not None:  # its probes also count a document for each match
        contest.add_page(len(passed), opened.keys_examined - before, len(passed))
    return passed
