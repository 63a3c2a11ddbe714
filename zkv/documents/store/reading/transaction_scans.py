"""Keeps a filtered scan in a transaction from conflicting with writes of documents that it does not match.

The commit requires that each scanned range is unchanged. If a range has changed, it is scanned again. If the filter
still matches the same documents with the same versions, the transaction continues with the new state of the range as
its condition.
"""

from collections.abc import Sequence
from hashlib import blake2b
from typing import Any, NamedTuple, cast

from zkv.core.client.request import STAMPED_VERSIONS, Request
from zkv.core.client.scan import ScanPage, ScanRow, ScanWindow
from zkv.core.client.transactions.read_moment import Replies
from zkv.core.shard.atomic_batch import CheckRange
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import Changed, DocumentError
from zkv.documents.meter import each
from zkv.documents.query import Filter
from zkv.documents.query.used_paths import is_random
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import DOCUMENT, kind_of
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.errors import ZkvError


class Searching(Request[Any]):
    """Wraps a request whose caller ignores the documents that do not match `filter`. Only a transaction answers it."""

    __slots__ = ("filter", "request")

    def __init__(self, request: Request[Any], filter: Filter) -> None:
        super().__init__()
        self.request = request
        self.filter = filter


class Search(NamedTuple):
    """A filter, and a fingerprint of its matches in one range: the sum of the hashes of their keys and versions."""

    filter: Filter
    found: int


def searching[T](steps: Steps[T], spec: object, filter: Filter) -> Steps[T]:
    """Run steps that read documents for this filter, and wrap their requests in `Searching`.

    A filter with `$rand` or `$sampleRate` can match other documents each time. Its requests stay unwrapped, so all rows
    count.
    """
    if is_random(spec):
        return (yield from steps)
    answer: Any = None
    try:
        while True:
            request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
            try:
                answer = yield Searching(request, filter)
            except ZkvError as error:
                answer = error
    except StopIteration as end:
        return cast(T, end.value)
    finally:
        steps.close()


def search_of(filter: Filter, rows: Sequence[ScanRow]) -> Search:
    """Apply the filter to the rows of a page, and return it with the fingerprint of its matches."""
    found = [b"%d %b" % (row[1], row[0]) for row in each(rows) if _can_match(filter, row)]
    return Search(filter, sum(int.from_bytes(blake2b(one, digest_size=16).digest(), "big") for one in found))


def is_unchanged(check: CheckRange, replies: Replies) -> Steps[bool]:
    """Read the versions of a range, and return whether it still has exactly the rows of its condition.

    Each write since the first scan has a version above `check.newest`, also after a split or a merge (rule 33).
    """
    left, position = check.rows, None
    while True:
        request = requests.scan_page(check.start, check.end, limit=left + 1, position=position)
        page: ScanPage = yield replies.to(request, STAMPED_VERSIONS)
        left, position = left - len(page.rows), page.position
        if left < 0 or any(version > check.newest for _, version, _ in page.rows):
            return False
        if position is None:
            return not left


def scan_again(
    check: CheckRange, searches: Sequence[Search], replies: Replies
) -> Steps[dict[CheckRange, tuple[Search, ...]]]:
    """Scan a changed range again, and return conditions for its present state.

    Raises Conflict if one of the searches now has other matches. Each page gets its own condition, because one count
    and one highest version for several pages could hide a write between them.
    """
    pages: dict[CheckRange, tuple[Search, ...]] = {}
    position: bytes | None = None
    while not pages or position is not None:
        request = requests.scan_page(check.start, check.end, limit=limits.PAGE_ROWS, position=position)
        page: ScanPage = yield replies.to(request)
        covered = range_check(cast(ScanWindow, request.items[0]), page)
        pages[covered], position = tuple([search_of(one.filter, page.rows) for one in searches]), page.position
    for place, search in enumerate(searches):
        if sum(found[place].found for found in pages.values()) != search.found:
            raise Changed(check.start)
    return pages


def range_check(window: ScanWindow, page: ScanPage) -> CheckRange:
    """Build the commit condition that a scanned page's range keeps its number of rows and its highest version."""
    if window.reverse:
        low, high = page.position or window.start, window.position or window.end
    else:
        low, high = window.position or window.start, page.position or window.end
    return CheckRange(low, high, len(page.rows), max((version for _, version, _ in page.rows), default=0))


def _can_match(filter: Filter, row: ScanRow) -> bool:
    """Whether a row counts as a match. Rows that are no documents count, as do documents that cannot be tested."""
    key, version, value = row
    if kind_of(key) != DOCUMENT:
        return True
    stored = Stored(0, key, Row(version, value))
    try:
        return not stored.is_complete or bool(filter.matches(stored.seen_by(filter)))
    except DocumentError:
        return True
