"""Returns the documents of a search from a ranked text index, the best first, and reads few that are not needed.

`clause_entries` reads the entries, and `zkv.documents.text.ranking` names the candidates. If the filter rejects many,
this source also reads the indexes of the other conditions. The query tests and scores each document itself, and
`reading.best_matches` ends it.

These searches read more:

- A prefix reads the first entries of each of its completions, and so all entries of the rare ones.
- Two common words read entries until the best documents with both are certain. If few have both, they read all entries,
  but no other documents.
- A phrase, a negation or a condition without an index is tested on documents, in the order of their scores.
- A further sort field after the score reads all documents that tie with the last result.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.documents.store.layout import limits
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.clause_entries import ClauseEntries
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource
from zkv.documents.store.sources.sources import IndexSource, Scan
from zkv.documents.text.ranking import ClauseScores, Rank, Ranking

# Instead of further entries, a source reads this many documents that may be no results, and one more for each
# _ENTRIES_PER_GUESS entries so far. So neither kind of work is much more than the other one could have saved.
_GUESSES: Final = 32
_ENTRIES_PER_GUESS: Final = 32
_FILTER_ENTRIES: Final = 16  # of each other index, for each document that the source has returned
_READS_AT_ONCE: Final = 4 * limits.RANGES_AT_ONCE


class RankedScans(NamedTuple):
    """How a plan reads a ranked text index.

    - `clauses`: the scan of each clause, and whether the clause is required. A scan's `skipped` bytes are before the
      term, and its `skipped_fields` are between the score and the `_id`.
    - `filters`: scans of other indexes, each of which has all matches.
    - `after`: the caller wants no document up to this rank.
    """

    clauses: tuple[tuple[Scan, bool], ...]
    filters: tuple[Scan, ...] = ()
    after: Rank | None = None


class RankedSource:
    """A `Source` that keeps `opened.best_unread` up to date, so that its caller can stop early.

    `filters` has the entries of each of the other indexes. They are read only if the first page did not suffice.
    """

    def __init__(
        self, opened: OpenCollection, scans: RankedScans, filters: Sequence[Sequence[IndexSource]], run_all: RunAll
    ) -> None:
        self._opened = opened
        self._entries = _RankedEntries(opened, scans, filters, run_all)
        self._documents = CompleteSource(opened, self._entries)
        opened.best_unread = None

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return self._documents.is_finished

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """Return about `limit` further documents."""
        page = yield from self._documents.next_page(limit)
        coming = self._entries.coming
        while page and coming.popleft()[1] != page[-1].encoded_id:
            pass
        bounds = [one for one in (coming[0] if coming else None, self._entries.ranking.bound) if one is not None]
        self._opened.best_unread = min(bounds, default=None)
        return page


class _RankedEntries(IndexSource):
    """`coming` has the best possible ranks of the documents that `next_ids` has named. The caller removes them."""

    def __init__(
        self, opened: OpenCollection, scans: RankedScans, filters: Sequence[Sequence[IndexSource]], run_all: RunAll
    ) -> None:
        super().__init__(opened, opened.buckets[0], (), run_all)
        known = [ClauseScores(is_required=is_required) for _, is_required in scans.clauses]
        self.ranking = Ranking(known, scans.after)
        self.coming: deque[Rank] = deque()
        self._clauses = [
            ClauseEntries(opened, scan, scores, needs_gaps=len(known) > 1)
            for (scan, _), scores in zip(scans.clauses, known, strict=True)
        ]
        self._filters = list(filters)
        self._named = 0
        self._filtered = 0  # the entries that each of `_filters` was asked for

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return self.ranking.bound is None and not self._unread

    def next_ids(self, limit: int) -> Steps[list[bytes]]:
        """Read entries until the `limit` best of the remaining documents are among a few, and return those.

        Each attempt of the ranking looks at all entries so far. So the attempts and the results grow by a factor.
        """
        yield from self._read_filters()
        wanted, due = max(limit, self._named), 0
        while True:
            count = sum([one.count for one in self._clauses])
            if count >= due:
                ranks = self.ranking.take(wanted, _GUESSES + count // _ENTRIES_PER_GUESS)
                if ranks is not None:
                    break
                due = count + count // 3
            if (yield from self._read_clauses()):
                due = 0
        self.coming += ranks
        self._named += len(ranks)
        return [encoded for _, encoded in ranks]

    def _read_clauses(self) -> Steps[bool]:
        """Read pages of the clauses that have the fewest entries so far. Returns whether `update` has news of one."""
        unfinished = sorted([one for one in self._clauses if not one.is_finished], key=lambda one: one.count)
        chosen: list[ClauseEntries] = []
        reads: list[Steps[None]] = []
        for clause in unfinished:
            if len(reads) < _READS_AT_ONCE and clause.count <= 2 * unfinished[0].count + limits.FIRST_PAGE_ROWS:
                chosen.append(clause)
                reads += clause.next_reads()
        yield from self.run_all(reads)
        return any([clause.update() for clause in chosen])  # noqa: C419  # each must be updated

    def _read_filters(self) -> Steps[None]:
        """Read on in the other indexes. One that ends limits the search to its documents."""
        while self._filters and self._filtered < _FILTER_ENTRIES * self._named:
            rows = min(_FILTER_ENTRIES * self._named, limits.PAGE_ROWS)
            self._filtered += rows
            unfinished = [[one for one in sources if not one.is_finished] for sources in self._filters]
            yield from self.run_all([one.next_ids(max(1, rows // len(some))) for some in unfinished for one in some])
            for sources in [one for one in self._filters if all(source.is_finished for source in one)]:
                self.ranking.limit_to(sources[0].seen)
                self._filters.remove(sources)
