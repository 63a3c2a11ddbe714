"""Plans a query with `$text` on the collection's text index, and adds the text scores to its documents."""

import struct
from collections.abc import Mapping, Sequence
from typing import Any, Final

from zkv.core.shard.key_layout import Row
from zkv.documents.collation import Collation, without_strings
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import intervals
from zkv.documents.store.catalogue.index_library_versions import is_readable
from zkv.documents.store.indexes.text import TERM, TEXT
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.index_ranges import use_index
from zkv.documents.store.planning.min_max import Hint
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.sources.sources import Scan
from zkv.documents.text.fields import TextFields
from zkv.documents.text.scores import SCORE_FIELD
from zkv.documents.text.search import TextSearch, is_required, search_of

Spec = Mapping[str, Any]

_NO_PLAN: Final = 291
_SCORE_PREFIX: Final = b"\x01%b\0" % SCORE_FIELD.encode()  # of BSON: the type double, and the name


def text_plan(collection: Collection, spec: Spec, sort: Spec, hint: Hint, collation: Collation | None) -> Plan | None:
    """Plan a query with `$text`, or return None for any other query. Raises DocumentError if no text index serves.

    The plan scans all documents if a match need not satisfy `$text`, or if this process lacks the index's library
    version. The call also tells the search which fields and weights the index has.
    """
    search = search_of(spec)
    if search is None:
        return None
    if hint or "$natural" in sort:
        raise DocumentError("text and hint, or a sort by $natural, are not allowed in the same query")
    index = next((one for one in collection.ready_indexes if one.kind == TEXT.name), None)
    if index is None or index.options.get("hidden"):
        raise no_text_index()
    search.use(TextFields(index.options))
    _require_prefix(index, spec)
    terms = [one.term for one in search.clauses if one.prefix is None]
    wanted = {**(spec if collation is None else without_strings(spec)), TERM: {"$in": terms}}
    found = use_index(index._replace(kind="", is_multikey=True), wanted, {})
    if found is None:
        raise DocumentError("the query does not imply the partialFilterExpression of the text index", _NO_PLAN)
    if not is_required(spec) or not is_readable(index) or (search.clauses and not terms):
        return Plan()
    return Plan(scans=(Scan(index, found.ranges),)) if found.ranges else Plan(ids=(), is_sorted=True)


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
