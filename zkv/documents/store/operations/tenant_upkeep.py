"""Does the work that the records in partitions announce. A tenant without a due record causes no request (rule 106).

A record is read before its collection, and deleted on condition of that version. So a commit that the visit has missed
keeps its record. Any number of processes can do this at once.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from math import inf

from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.range_delete import delete_versions
from zkv.core.client.scan import Scan, ScanRow
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue.catalogue import check, name_in, read_rows
from zkv.documents.store.catalogue.due_records import expiry_record
from zkv.documents.store.catalogue.garbage import collect_garbage
from zkv.documents.store.catalogue.name_rules import is_temporary
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds import builds, rebuilds
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.keys import INDEXES, ROOT, SLASH, TABLE
from zkv.documents.store.layout.parallel import each
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations import ttl_indexes
from zkv.documents.store.operations.out_and_merge import drop_abandoned
from zkv.documents.store.operations.tenant_drops import delete_remains
from zkv.errors import NoSuchTenant, ZkvError

# It gets the partition, and the subject and value of a record. It returns whether the record may be deleted.
_Visit = Callable[[str, bytes, bytes], Steps[bool]]


class _Unnamed(Exception):
    """A collection has its index row, but no name was found. A rename or a restore is in progress."""


def expire_due(state: StoreState, partitions: Sequence[str]) -> Steps[bool]:
    """Delete up to EXPIRY_TURN_ROWS documents of each index that is due. Returns whether one can have more."""
    has_more = False

    def visit(partition: str, collection_id: bytes, name: bytes) -> Steps[bool]:
        nonlocal has_more
        collection = yield from _collection(state, collection_id, name)
        if collection is None:
            return True
        now_ms = state.environment().now_ms
        due_ms = yield from ttl_indexes.first_expiry_ms(state, collection)
        if due_ms <= now_ms:
            deleted = yield from ttl_indexes.expire(state, collection, limits.EXPIRY_TURN_ROWS)
            has_more |= deleted >= limits.EXPIRY_TURN_ROWS
            due_ms = yield from ttl_indexes.first_expiry_ms(state, collection)
        if due_ms == inf:
            return True
        following = check(collection, 0), expiry_record(collection, int(due_ms))  # no record outlives a drop
        return (yield from requests.written(following)).failed is None

    end_of = partial(upkeep.expiry_bound, due_ms=state.environment().now_ms)
    try:
        yield from _sweep(partitions, upkeep.EXPIRY, end_of, visit)
    except ZkvError:
        if not has_more:  # otherwise the next turn follows at once, and meets the error again
            raise
    return has_more


def finish_work(state: StoreState, partitions: Sequence[str], *, renews: bool) -> Steps[None]:
    """Delete what was dropped, and finish what clients have abandoned. With `renews`, rebuild outdated indexes."""

    def visit(partition: str, subject: bytes, name: bytes) -> Steps[bool]:
        if subject == tenants.data_prefix_of(subject):
            yield from delete_remains(partition, tenants.id_in(subject))
            return False
        collection = yield from _collection(state, subject, name)
        yield from collect_garbage(subject)
        if collection is None:
            return True
        yield from drop_abandoned(state, collection.namespace)
        yield from builds.finish_builds(state, collection)
        if renews:
            yield from rebuilds.renew(state, collection)
        return all(index.is_ready for index in collection.indexes) and not is_temporary(collection.namespace)

    yield from _sweep(partitions, upkeep.WORK, lambda one: after_prefix(upkeep.prefix(one, upkeep.WORK)), visit)


def renew_recorded(state: StoreState, partitions: Sequence[str]) -> Steps[None]:
    """Rebuild the new or restored indexes that an older library has built."""

    def visit(partition: str, collection_id: bytes, name: bytes) -> Steps[bool]:
        collection = yield from _collection(state, collection_id, name)
        if collection is None:
            return True
        yield from rebuilds.renew(state, collection)
        return all(index.is_ready for index in collection.indexes)

    yield from _sweep(partitions, upkeep.LIBRARY, lambda one: after_prefix(upkeep.prefix(one, upkeep.LIBRARY)), visit)


def has_expiry_records(app: str) -> Steps[bool]:
    """Whether a tenant of this app may have a document that expires."""
    prefixes = [upkeep.prefix(partition, upkeep.EXPIRY) for partition in apps.partitions(app)]
    pages = yield from concurrently([requests.first_page(one, after_prefix(one), limit=1) for one in prefixes])
    return any(page.rows for page in pages)


def _sweep(partitions: Sequence[str], kind: bytes, end_of: Callable[[str], bytes], visit: _Visit) -> Steps[None]:
    """Visit the subjects of the records up to `end_of`. An error is raised only after all others were visited."""
    found = yield from concurrently([_records(upkeep.prefix(one, kind), end_of(one)) for one in partitions])
    yield from each([_visit_all(one, records, visit) for one, records in zip(partitions, found, strict=True)])


def _records(start: bytes, end: bytes) -> Steps[list[ScanRow] | ZkvError]:
    try:
        pages = yield from Scan(TABLE, start=start, end=end).pages()
    except ZkvError as error:
        return error
    return [row for page in pages for row in page.rows]


def _visit_all(partition: str, records: list[ScanRow] | ZkvError, visit: _Visit) -> Steps[None]:
    if isinstance(records, ZkvError):
        raise records
    by_subject: dict[bytes, list[ScanRow]] = {}
    for row in records:
        by_subject.setdefault(upkeep.subject_of(partition, row[0]), []).append(row)
    done: list[ScanRow] = []

    def visit_one(subject: bytes, rows: list[ScanRow]) -> Steps[None]:
        with suppress(_Unnamed, NoSuchTenant):  # the drop of a tenant deletes its records
            if not tenants.id_in(subject) or (yield from visit(partition, subject, rows[-1][2])):
                done.extend(rows)

    def delete_done() -> Steps[None]:
        for start in range(0, len(done), limits.WRITE_OPERATIONS):
            yield delete_versions(TABLE, done[start : start + limits.WRITE_OPERATIONS])

    yield from each([*(visit_one(*item) for item in by_subject.items()), delete_done()])


def _collection(state: StoreState, collection_id: bytes, name: bytes) -> Steps[Collection | None]:
    """Read the collection with this id, which has had this name. Returns None if it is dropped. Raises _Unnamed."""
    namespace = name_in(name)
    with suppress(NoSuchTenant):
        found = yield from state.catalogue.current(namespace)
        if found is not None and found.id == collection_id:
            return found
    for key in (collection_id + SLASH + INDEXES, collection_id + ROOT + SLASH + INDEXES):  # it can move to the second
        if (yield from read_rows([key]))[key] is not None:
            break
    else:
        return None
    for listed in (yield from state.catalogue.all_names(namespace.database)):
        found = (yield from state.catalogue.current(listed.namespace)) if listed.id == collection_id else None
        if found is not None and found.id == collection_id:
            return found
    raise _Unnamed
