"""Leaves the expired documents out of a read. One that needs only entries or counts finds them in the TTL indexes."""

from collections.abc import Sequence

from zkv.documents.store.catalogue.expiry import Expiry, read_expiry
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.moves import count_moves
from zkv.documents.store.layout.pages import as_page
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.other_forms import Risks
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.reading.query import Query
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import IndexSource, KeyRange, Scan


def expired_ids(
    state: StoreState, opened: OpenCollection, expiry: Expiry, most: int | None = None
) -> Steps[set[bytes] | None]:
    """Read the encoded `_id`s of the expired documents in the buckets of a read. It may stop once it has `most`.

    Returns None if a document without such an entry may have expired in the caller's form.
    The caller runs this within `at_one_moment`, and checks the index row afterwards.
    """
    guards = () if state.form is None else _guards(state.form, opened.collection, expiry)
    if guards is None:
        return None
    if opened.collection.placement and len(opened.buckets) > 1 and not state.is_at_one_moment:
        yield from count_moves(opened.collection)  # so the check notices a document that both of its rounds miss
    scans = tuple(Scan(index, (KeyRange(*expiry.entries_of(index)),)) for index in expiry.indexes)
    sources, guarding = _entries(state, opened, scans), _entries(state, opened, guards) if guards else ()
    yield from state.run_all([*[one.count(most) for one in sources], *[one.count(1) for one in guarding]])
    return None if any(one.seen for one in guarding) else sources[0].seen


def _entries(state: StoreState, opened: OpenCollection, scans: tuple[Scan, ...]) -> Sequence[IndexSource]:
    return Plan(scans=scans).entries(OpenCollection(opened.collection, buckets=opened.buckets), state.run_all)


def _guards(form: Form, collection: Collection, expiry: Expiry) -> tuple[Scan, ...] | None:
    """List the ranges that are empty unless a document can have expired only in the form. None: no index shows that."""
    scans = []
    for index in expiry.indexes:
        risks = Risks(form, collection, Plan(scans=(Scan(index, ()),)), expiry.filter_of(index), (), index.collation)
        if risks.lacking or risks.assumed:
            return None
        for _, by, low, high in risks.guards:
            if by is None:
                return None
            scans.append(Scan(by, (KeyRange(low, high),)))
    return tuple(scans)


def leave_out_expired(state: StoreState, opened: OpenCollection, expiry: Expiry) -> Steps[None]:
    """Set `opened.expired`. If many documents have expired, it is unknown, and the read tests its own documents."""
    opened.expired = None
    if expiry.has_entries:
        found = yield from expired_ids(state, opened, expiry, limits.EXPIRED_ENTRIES)
        opened.expired = found if found is not None and len(found) < limits.EXPIRED_ENTRIES else None


def begin_expiry(
    state: StoreState, opened: OpenCollection, query: Query, plans: Sequence[Plan], buckets: Sequence[int]
) -> Steps[Expiry]:
    """Take the time for a query. If entries can stand in for its documents, also find out which have expired."""
    expiry = yield from read_expiry(state, opened.collection)
    opened.expired, opened.hidden, opened.buckets = None, 0, buckets or opened.buckets
    wants_entries = query.skip or query.needs_only_ids or query.distinct
    if wants_entries and any(plan.reader if query.distinct else plan.is_covered for plan in plans):
        yield from leave_out_expired(state, opened, expiry)
    return expiry


def live_documents(opened: OpenCollection, expiry: Expiry, page: Sequence[Stored]) -> Sequence[Stored]:
    """Return a page without its expired documents, and count those in `opened`. A `BareId` has no date, so it stays."""
    passes = expiry.are_live(page)
    if not (expired := passes.count(False)):
        return page
    opened.hidden += expired
    opened.passed += expired
    return as_page(page).only(passes)
