"""Plans a query with `$text` on the collection's text index, and adds the text scores to its documents."""

import struct
from collections.abc import Mapping, Sequence
from typing import Any, Final

from zkv.core.shard.key_layout import Row
from zkv.documents.collation import Collation, without_strings
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.query import intervals
from zkv.documents.store.catalogue.index_library_versions import has_own_words, is_ranked, is_readable
from zkv.documents.store.indexes.companions import without_hidden
from zkv.documents.store.indexes.ranked_text import beginnings, has_exact_entries, with_score_column
from zkv.documents.store.indexes.text import TERM, TEXT
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.index_ranges import WHOLE_LENGTH_MAX, IndexUse, has_all, joined, use_index
from zkv.documents.store.planning.min_max import Hint
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.sources.ranked_source import RankedScans
from zkv.documents.store.sources.sources import KeyRange, Scan
from zkv.documents.text.clauses import Clause
from zkv.documents.text.fields import ALL_FIELDS, TextFields
from zkv.documents.text.scores import SCORE_FIELD, sorts_by_score, uses_score
from zkv.documents.text.search import TextSearch, is_required, search_of
from zkv.documents.values import encode_key

Spec = Mapping[str, Any]

_NO_PLAN: Final = 291
_NOTHING: Final = Plan(ids=(), is_sorted=True)
_UNITED_MAX: Final = 32  # `$text` with more terms reads all matches, because a ranking tries each term on each
_FILTERS_MAX: Final = 3  # other indexes that a search reads
_SCORE_PREFIX: Final = b"\x01%b\0" % SCORE_FIELD.encode()  # of BSON: the type double, and the name


def text_plan(collection: Collection, spec: Spec, sort: Spec, hint: Hint, collation: Collation | None) -> Plan | None:
    """Plan a query with `$text`, or return None for any other query. Raises DocumentError if no text index serves.

    The plan scans all documents if a match need not satisfy `$text`, if this process lacks the index's library version,
    or if the index lacks words that the caller has declared. The call also tells the search its fields and weights.
    """
    search = search_of(spec)
    if search is None:
        return None
    if hint or "$natural" in sort:
        raise DocumentError("text and hint, or a sort by $natural, are not allowed in the same query")
    index = bind_search(collection, search)
    if index is None:
        raise no_text_index()
    _require_prefix(index, spec)
    by_bytes = spec if collation is None else without_strings(spec)
    if not has_all(index, by_bytes):
        raise DocumentError("the query does not imply the partialFilterExpression of the text index", _NO_PLAN)
    if not is_required(spec) or not is_readable(index) or _lacks_words(index, search.declared):
        return Plan()
    if not search.clauses:
        return _NOTHING
    if not is_ranked(index):
        return Plan() if search.has_own_words else _plain_plan(index, by_bytes, search.clauses)
    return _ranked_plan(collection, index, by_bytes, search, sort, is_whole=collation is None)


def bind_search(collection: Collection, search: TextSearch) -> Index | None:
    """Let a search use the collection's text index, if one serves, and return that."""
    index = next((one for one in collection.ready_indexes if one.kind == TEXT.name), None)
    if index is None or index.options.get("hidden"):
        return None
    if search.index is not index:
        search.use(TextFields(as_searched(index, search).options), has_own_words=has_own_words(index))
        search.index = index
    return index


def as_searched(index: Index, search: TextSearch) -> Index:
    """Return a text index as the caller of the search has declared it. Two releases can share one stored index."""
    return index._replace(options={**index.options, **search.declared}) if search.declared else index


def _lacks_words(index: Index, declared: Spec) -> bool:
    if not declared:
        return False
    weights = index.options["weights"]
    has_fields = ALL_FIELDS in weights or weights.keys() >= declared["weights"].keys()
    return not has_fields or declared["default_language"] != index.options["default_language"]


def serves_any_filter(index: Index) -> bool:
    """Whether `text_plan` demands no further conditions for this text index."""
    return index.fields[0][0] == TERM and index.partial_filter is None and not index.is_sparse


def may_follow_order(plan: Plan, spec: Spec, sort: Spec) -> bool:
    """Whether an index in the order of the sort can reach the first results of a search box sooner than this plan."""
    search = search_of(spec) if plan.scans and sort and not uses_score(sort) else None
    return search is not None and any(clause.is_required for clause in search.clauses)


def _plain_plan(index: Index, spec: Spec, clauses: Sequence[Clause]) -> Plan:
    """Plan on an index that has only terms. It cannot find words by their spelling."""
    if any(clause.spelling is not None for clause in clauses):
        return Plan()
    terms = {"$in": [clause.term for clause in clauses]}
    found = _use(index._replace(kind="", is_multikey=True), {**spec, TERM: terms})
    return Plan(scans=(Scan(index, found.ranges),)) if found.ranges else _NOTHING


def _ranked_plan(
    collection: Collection, index: Index, spec: Spec, search: TextSearch, sort: Spec, *, is_whole: bool
) -> Plan:
    """Plan on a ranked index. The `scans` have all matches. `is_whole`: `spec` has all conditions of the filter."""
    columns, place = with_score_column(index), index.fields.index((TERM, False))
    others, clauses = {name: condition for name, condition in spec.items() if name != "$text"}, search.clauses
    found = _use(columns, {**others, TERM: ""})
    if not found.ranges:
        return _NOTHING
    if found.points <= place or len(found.ranges[0].low) >= WHOLE_LENGTH_MAX:  # the place of the term is unknown
        return Plan(scans=(Scan(index, _use(columns._replace(fields=columns.fields[:place]), spec).ranges),))
    before, later_fields = found.ranges[0].low.removesuffix(encode_key("")), len(index.fields) - place - 1

    def scan_of(some: Sequence[Clause]) -> Scan:
        lows = [before + one for clause in each(some) for one in beginnings(clause, index, search)]
        return Scan(index, joined(KeyRange(low, low + b"\xff") for low in each(lows)), test=found.test)

    required = [clause for clause in clauses if clause.is_required]
    plan, has_exact_words = Plan(scans=(scan_of(required[:1] or clauses),)), all(map(has_exact_entries, clauses))
    has_exact_words = has_exact_words and as_searched(index, search) == index  # else entries have other scores
    uses = _other_indexes(collection, others) if others else []
    filters = tuple([Scan(use.by, use.ranges, test=use.test) for use in uses])
    if sorts_by_score(sort) and has_exact_words and (required or len(clauses) <= _UNITED_MAX):
        scans = [scan_of([one])._replace(skipped=len(before), skipped_fields=later_fields) for one in clauses]
        ranked = RankedScans(tuple(zip(scans, [one.is_required for one in clauses], strict=True)), filters)
        return plan._replace(ranked=ranked)
    if not required:
        return plan
    has_all_conditions = is_whole and "$text" in spec and any(use.is_exact and not use.test for use in (found, *uses))
    is_exact = has_all_conditions and has_exact_words and search.sufficient_clauses() == [required]
    return plan._replace(common=(*[scan_of([one]) for one in required[1:]], *filters), is_exact=is_exact)


def _use(index: Index, spec: Spec) -> IndexUse:
    found = use_index(index, spec, {}, is_hinted=True)
    assert found is not None
    return found


def _other_indexes(collection: Collection, spec: Spec) -> list[IndexUse]:
    """Return the ordinary indexes that the other conditions limit most."""
    indexes = [one for one in without_hidden(collection.usable_indexes) if not one.kind and one.collation is None]
    uses = [use for one in indexes if (use := use_index(one, spec, {})) and (use.points or use.is_limited)]
    uses.sort(key=lambda use: (use.points, use.is_limited), reverse=True)
    return uses[:_FILTERS_MAX]


def no_text_index() -> DocumentError:
    """The error for `$text` on a collection without a text index, or without the collection."""
    return DocumentError("text index required for $text query", Code.IndexNotFound)


def _require_prefix(index: Index, spec: Spec) -> None:
    ranges = intervals(spec, has_arrays=False)
    for path, _ in index.fields[: index.fields.index((TERM, False))]:
        found = ranges.get(path, ())
        if len(found) != 1 or found[0].low != found[0].high:
            raise DocumentError(f"the text index {index.name} needs an equality on the field {path}", _NO_PLAN)


def with_scores(page: Sequence[Stored], search: TextSearch) -> list[Stored]:
    """Return copies of the documents with their text score appended as the field SCORE_FIELD."""
    found = []
    for stored in page:
        fields = stored.row.value[4:-1] + _SCORE_PREFIX + struct.pack("<d", search.score(stored.document))
        content = struct.pack("<i", len(fields) + 5) + fields + b"\0"
        found.append(Stored(stored.bucket, stored.encoded_id, Row(stored.row.version, content), stored.header))
    return found
