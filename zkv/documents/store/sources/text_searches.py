"""Finds the documents that have a value as text in any spelling, such as "007" for 7, in `_id` or a unique index.

All texts form one range of keys, which is usually empty. Otherwise the search skips each beginning of a key that no
spelling of the value has, and tests the documents of the remaining keys.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from zkv.core.shard.atomic_batch import CheckRange
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue.forms import Form, TextSearch
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.keys import DOCUMENT, LOCATOR
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import read_documents
from zkv.documents.values import encode_key, order

_TEXT: Final = bytes([order.STRING])
_PAGE_ROWS: Final = 8
_SCANS_AT_ONCE: Final = 64


class Found(NamedTuple):
    """The `documents` of a search in one range, and the conditions that the `pages` which it has read are unchanged."""

    search: TextSearch
    documents: list[Stored]
    pages: list[CheckRange]


def id_search(form: Form, collection: Collection, id: Any) -> TextSearch:
    """Build the search for the texts that the caller sees as this `_id`."""
    prefixes = text_prefixes(collection, "_id")
    return TextSearch(prefixes, partial(form.id_may_begin, id), partial(_has_id, form, collection, id))


def text_prefixes(collection: Collection, path: str) -> list[bytes]:
    """Return the prefix of all texts at the path in each bucket, if `_id` or a unique index has them there."""
    if path == "_id":
        kind = (LOCATOR if collection.placement else DOCUMENT) + _TEXT
        return [prefix + kind for prefix in collection.prefixes]
    for index in collection.ready_indexes:
        first, descending = index.fields[0]
        if first == path and index.is_unique and index.partial_filter is None and not collection.is_global(index):
            return [prefix + index.prefix + encode_key("", descending=descending)[:1] for prefix in collection.prefixes]
    return []


def with_text_id(form: Form, collection: Collection, ids: Sequence[Any], run_all: RunAll) -> Steps[list[Stored]]:
    """Read the documents whose `_id` is a text for one of these."""
    found = yield from run_searches(collection, [id_search(form, collection, id) for id in ids], run_all)
    return [stored for one in found for stored in one.documents]


def run_searches(collection: Collection, searches: Sequence[TextSearch], run_all: RunAll) -> Steps[list[Found]]:
    """Run each search in each of its ranges. A range that has proved empty is not read again."""
    found: list[Found] = []
    pending = [(search, prefix) for search in searches for prefix in search.prefixes]
    count = len(collection.prefixes)
    while pending:
        some = yield from run_all([_search(collection, *one) for one in pending[:count]])
        empty = {one.pages[0].start for one in some if not any(page.rows for page in one.pages)}
        found += some
        pending, count = [one for one in pending[count:] if one[1] not in empty], _SCANS_AT_ONCE
    return found


def _search(collection: Collection, search: TextSearch, prefix: bytes) -> Steps[Found]:
    found, start, end = Found(search, [], []), prefix, after_prefix(prefix)
    id_start = len(collection.prefixes[0] + (LOCATOR if collection.placement else DOCUMENT))
    while start < end and (search.path == "_id" or not found.documents):
        page = yield requests.scan_page(start, end, limit=_PAGE_ROWS)
        newest = max([version for _, version, _ in page.rows], default=0)
        found.pages.append(CheckRange(start, page.position or end, len(page.rows), newest))
        start = page.position or end
        for key, _, value in page.rows:
            if search.may_begin(rest := key[len(prefix) :]):
                owner = key[id_start:] if search.path == "_id" else value
                documents = yield from read_documents(OpenCollection(collection), [owner])
                found.documents.extend([one for one in documents if search.accepts(one.document)])
            elif key == page.rows[-1][0]:
                start = max(start, _next_start(search.may_begin, prefix, rest))
    return found


def _next_start(may_begin: Callable[[bytes], bool], prefix: bytes, rest: bytes) -> bytes:
    """Return where a search continues after a key that it does not want. No wanted key lies between the two."""
    wrong = bisect_left(range(len(rest)), True, key=lambda at: not may_begin(rest[: at + 1]))
    for byte in range(rest[wrong] + 1, 256):
        if may_begin(beginning := rest[:wrong] + bytes([byte])):
            return prefix + beginning
    return after_prefix(prefix + rest[:wrong])


def _has_id(form: Form, collection: Collection, id: Any, document: Document) -> bool:
    return encode_key(form.shown_id(document, collection.text_readers)) == encode_key(id)
