"""Lets a query switch to another plan midway, without repeating a document or breaking its order."""

from collections.abc import Sequence

from zkv.documents.meter import each
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.bare_ids import BareId
from zkv.documents.store.sources.combined_source import SortKey


class Progress:
    """Remembers the matches that a query has already passed on, so that a new plan can skip them.

    `sort_key` is the order of the query, or None. Without `knows_all`, the nodes have skipped unnamed matches.
    """

    def __init__(self, sort_key: SortKey | None, *, knows_all: bool = True) -> None:
        self.knows_all = knows_all
        self._sort_key = sort_key
        self._passed: set[bytes] = set()
        self._last: Stored | None = None
        self._resumed_at: Stored | None = None
        self._is_resumed = False

    @property
    def can_resume(self) -> bool:
        """Whether a contest may still switch the plan, which ends after CONTEST_ROWS_MAX matches."""
        return self.knows_all and len(self._passed) <= limits.CONTEST_ROWS_MAX

    def resume(self) -> None:
        """Record that another plan takes over, and reads from its own start."""
        self._is_resumed = True
        self._resumed_at = None if type(self._last) is BareId else self._last  # a bare id has no sort key

    def new(self, page: Sequence[Stored]) -> Sequence[Stored]:
        """Return the page without the matches that an earlier plan has passed on, or that sort before the last of
        these.
        """
        if not self._is_resumed:
            return page
        page = [stored for stored in page if stored.encoded_id not in self._passed]
        if self._sort_key is None or self._resumed_at is None:
            return page
        least = self._sort_key(self._resumed_at.document)
        return [stored for stored in each(page) if not self._sort_key(stored.document) < least]

    def add_skipped(self, ids: Sequence[bytes]) -> None:
        """Remember the encoded `_id`s of matches that were skipped by their entries."""
        self._passed.update(ids)

    def add(self, page: Sequence[Stored]) -> None:
        """Remember the matches that the query passes on, so that a later plan skips them."""
        if page:
            self._passed.update([stored.encoded_id for stored in page])
            self._last = page[-1]
