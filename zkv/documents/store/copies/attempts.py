"""Tries a copy for a query. If that declines, the nodes answer, and the call then spends as much again on the copy."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.geo.near import with_near
from zkv.documents.query import is_plain
from zkv.documents.query.used_paths import has_expression
from zkv.documents.store.capped.options import cap_of
from zkv.documents.store.catalogue.expiry import can_expire, read_expiry
from zkv.documents.store.catalogue.index_usage import Reads
from zkv.documents.store.copies import costs
from zkv.documents.store.copies.answers import Answers
from zkv.documents.store.copies.columns import Definition
from zkv.documents.store.copies.copy import LARGE_DOCUMENT, Copy, all_answers
from zkv.documents.store.copies.pool import UNLIMITED, Copies
from zkv.documents.store.copies.question import Declined, Question
from zkv.documents.store.copies.table import DOCUMENT_BYTES
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, index_row_keys
from zkv.documents.store.layout.keys import COUNT, DOCUMENT
from zkv.documents.store.layout.piece_headers import has_header
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.planning.id_lists import beside_id_list
from zkv.documents.store.planning.natural_order import NATURAL
from zkv.documents.store.planning.target_buckets import target_buckets
from zkv.documents.store.reading.query import Query
from zkv.documents.store.reading.query_execution import Matches
from zkv.documents.text.search import search_of
from zkv.errors import ZkvError

type Ask[X] = Callable[[Question], Callable[[Answers], X]]  # adds the columns that it needs, and returns what answers

_NOT_YET: Final = "the process has not yet copied the collection or these fields; it does so after enough queries"
_SAMPLE_ROWS: Final = 16
_COLUMN_BYTES: Final = 200  # for the usual columns of one document


def by_copy[X, T](
    matches: Matches, ask: Ask[X], use: Callable[[X], Steps[T]], usual: Steps[T], *, counts: bool = False
) -> Steps[T]:
    """Pass the copy's answer to `use`, or else run the `usual` steps. These must not have begun, nor must `matches`.

    `counts`: only the number of the matches matters.
    """
    copies = matches.state.client.copies
    if copies is None:
        return usual
    matches.lacks_copy = _refusal(matches, copies, counts=counts)
    return usual if matches.lacks_copy else _Attempt(matches, copies).run(ask, use, usual)


def explained(matches: Matches, ask: Ask[Any] | str, *, counts: bool = False) -> Steps[Document]:
    """Return the field of `explain` that says whether a copy would answer. A text for `ask` says why it would not."""
    copies = matches.state.client.copies
    if copies is None:
        return {}
    reason = ask if isinstance(ask, str) else _refusal(matches, copies, counts=counts)
    if not isinstance(ask, str) and not reason:
        attempt = _Attempt(matches, copies)
        reason = "" if (yield from attempt.answer(ask)) else matches.lacks_copy or _NOT_YET
    return {"copy": {"answers": False, "reason": reason} if reason else {"answers": True}}


def _refusal(matches: Matches, copies: Copies, *, counts: bool) -> str:
    """Say why no copy answers such a query, or return ""."""
    query = matches.query
    if matches.state.is_at_one_moment:
        return "it runs in a transaction or on a snapshot"
    if not copies.pool.bytes_max:
        return "copies are turned off (ZKV_COPIES_MIB)"
    if query.hint or query.sample or NATURAL in query.sort:
        return "it has a hint, a sample or the natural order"
    if (query.skip or query.limit) and not (query.sort or counts):
        return "it has a skip or a limit, but no sort"
    if "_id" in query.filter and (query._replace(collation=None).only_id or beside_id_list(query.filter) is not None):
        return "it reads by id"
    if not is_plain(query.filter) and (has_expression(query.filter) or with_near(query.filter)[1] is not None):
        return "its filter has $expr or $near"
    return ""


def _refusal_in(collection: Collection, query: Query) -> str:
    """Say why no copy of this collection answers the query, or return ""."""
    if collection.options and cap_of(collection) is not None:
        return "the collection is capped"
    if collection.placement and len(target_buckets(collection, query.filter, query.collation)) == 1:
        return "it reads by the shard key"
    return ""


class _Attempt:
    """One query that a copy may answer. If none does, `Matches.lacks_copy` says why."""

    def __init__(self, matches: Matches, copies: Copies) -> None:
        self._matches, self._state, self._copies, self._pool = matches, matches.state, copies, copies.pool
        self._account = copies.pool.account(copies.owner, matches.namespace)
        self._lacking: list[Definition] = []
        self._saved = self._detour = 0  # what the copy has saved, and what a lacking column has cost

    def run[X, T](self, ask: Ask[X], use: Callable[[X], Steps[T]], usual: Steps[T]) -> Steps[T]:
        """See `by_copy`. A query whose results need further batches earns no copy, since none would answer it."""
        matches = self._matches
        if self._pool.is_eager:
            yield from self._state.catalogue.find(matches.namespace)
            yield from self._pay(UNLIMITED)
        for found in (yield from self.answer(ask)):
            if self._lacking:
                with suppress(ZkvError):
                    yield from self._advance(self._detour)
            if self._state.reads is not None:
                self._report(self._state.reads)
            return (yield from use(found))
        result = yield from usual
        if matches.is_finished or not matches.is_begun:
            is_search = search_of(matches.query.filter) is not None
            yield from self._pay(costs.of_query(matches.documents_examined, matches.keys_examined, is_search=is_search))
        elif not matches.lacks_copy:
            matches.lacks_copy = "its results do not fit into one batch"
        return result

    def answer[X](self, ask: Ask[X]) -> Steps[Sequence[X]]:
        """Return a list of the copy's answer, or an empty one. Any error is left to the nodes, which may repeat it."""
        matches, account, copy = self._matches, self._account, self._account.copy
        matches.lacks_copy = account.refusal
        if copy is None or not copy.is_loaded:
            if (known := self._state.catalogue.known(matches.namespace)) is not None:
                matches.lacks_copy = _refusal_in(known, matches.query) or account.refusal
            return ()
        collection = yield from self._state.catalogue.find(matches.namespace)
        if collection is None or collection.id != copy.id:
            self._pool.end(account)
            return ()
        try:
            return [(yield from self._answer(ask, collection, copy))]
        except Declined as reason:
            matches.lacks_copy = str(reason)
        except ZkvError:
            matches.lacks_copy = "the copy has met an error"
        finally:
            self._pool.bill(account, copy, self._saved)
        return ()

    def _answer[X](self, ask: Ask[X], collection: Collection, copy: Copy) -> Steps[X]:
        """The time comes before the refresh. Otherwise it could hide a document whose date was renewed after that."""
        state, matches, account = self._state, self._matches, self._account
        matches.settle_for(collection)
        if refusal := _refusal_in(collection, matches.query):
            raise Declined(refusal)
        expiry = (yield from read_expiry(state, collection)) if can_expire(state, collection) else None
        question = Question(matches.query, collection, expiry)
        answer = ask(question)
        if question.text is not None:
            self._pool.note_search(account, [*question.columns.values()])
        budget = self._pool.budget(account)
        lacking = [one for name, one in question.columns.items() if copy.table.column(name) is None]
        if lacking and copy.table.cost_to_build(lacking) > budget:
            self._lacking = lacking
            raise Declined("")
        self._saved = -costs.REFRESH
        table = yield from copy.fresh(lacking, self._pool.wished(account, copy), budget)
        try:
            if tuple(map(table.versions.get, index_row_keys(collection.roots))) != collection.versions:
                raise Declined("")  # the nodes' answer renews the cached collection
            found = answer(Answers(matches, question, table, collection, self._lacks))
        finally:
            copy.release(table)
        if state.catalogue.tenancy.tenant is not None:
            state.catalogue.tenancy.confirm(collection)
        self._saved += account.usual
        return found

    def _report(self, reads: Reads) -> None:
        """Count a use of each index that the nodes could have read. Otherwise `$indexStats` would show it as unused."""
        reads.plan = reads.plan or "COPY"
        if (collection := self._state.catalogue.known(self._matches.namespace)) is not None:
            plans = self._matches.plans_for(collection)
            reads.add_query(collection, [one for plan in plans for one in plan.indexes], is_by_id=plans[0].is_by_id)

    def _lacks(self, column: Definition, cost: int) -> None:
        self._lacking, self._detour = [column], cost

    def _wish(self, cost: int) -> bool:
        return bool(self._lacking) and self._pool.wish(self._account, self._lacking, cost)

    def _pay(self, cost: int) -> Steps[None]:
        """Count a query that the nodes have answered, and spend up to its cost on the load or the columns it lacked."""
        pool, account = self._pool, self._account
        with suppress(ZkvError):
            collection = self._state.catalogue.known(self._matches.namespace)
            if collection is None or _refusal_in(collection, self._matches.query):
                return
            pool.charge(account, cost)
            if account.copy is None and pool.needs_measure(account):
                yield from self._measure(collection)
            yield from self._advance(cost)

    def _advance(self, cost: int) -> Steps[None]:
        """Advance the copy. Columns that the pool does not want yet are built only if this cost completes them."""
        copy = self._account.copy
        if copy is not None:
            is_wanted = self._wish(cost) or copy.table.cost_to_build(self._lacking) <= cost
            try:
                yield from copy.advance(self._lacking if is_wanted else (), cost)
            finally:
                self._pool.bill(self._account, copy, 0)

    def _measure(self, collection: Collection) -> Steps[None]:
        """Estimate the copy from the counts and a few documents, and offer it to the pool."""
        start = collection.prefixes[0] + DOCUMENT
        sample = requests.scan_page(start, after_prefix(start), limit=_SAMPLE_ROWS)
        counting = requests.read_rows([one + COUNT for one in collection.roots])
        counts, page = yield from all_answers([counting, sample], self._copies.timeout_s)
        contents = [content for _, _, content in page.rows]
        if has_header(contents):
            self._pool.end(self._account, LARGE_DOCUMENT)
            return
        documents = collection.earlier_count + sum([int(row.value) for row in counts.values() if row is not None])
        content_bytes = documents * sum(map(len, contents)) // max(1, len(contents))
        size = 1 + content_bytes + documents * (DOCUMENT_BYTES + _COLUMN_BYTES)
        self._pool.admit(self._account, collection, size, costs.of_load(documents, content_bytes), self._copies)
