"""Reads the entries of one clause of a search from a ranked text index, the best scores first.

The entries of one spelling in one bucket are a *run*, which descends by score. The runs of a range are unknown at
first. So a scan explores the range: where its page ends within a run, the next page skips the rest of that run. The
ranges of a word are close together, and most are empty. So one such scan covers them all, and also skips their gaps.
Only ranges with different first bytes are far apart, so they get scans of their own.
"""

from bisect import bisect_right
from collections.abc import Sequence
from functools import lru_cache
from itertools import groupby
from math import nextafter
from typing import Final

from zkv.core.client.scan import ScanPage, ScanRow
from zkv.documents.store.indexes.ranked_text import END_OF_TERM, SCORE_BYTES
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import Scan
from zkv.documents.text.ranking import UNKNOWN, ClauseScores, Frontier, merged
from zkv.documents.values.keys import decoded_double

_AFTER: Final = b"\xff"  # more than the first byte of a column
_FIRST_ROWS: Final = 48
_GROWTH: Final = 4  # of the pages of a run


class _Range:
    """Unread keys. The columns begin at the offset `values_at`. `frontier` is UNKNOWN unless the keys are one run."""

    def __init__(self, start: bytes, end: bytes, values_at: int, rows: int, frontier: Frontier = UNKNOWN) -> None:
        self.start, self.end, self.values_at, self.rows, self.frontier = start, end, values_at, rows, frontier
        self.position: bytes | None = None
        self.has_lower = False  # `frontier.lower` is the score of an entry, and not just a bound


class ClauseEntries:
    """Fills `known` from the ranges of a scan. The term follows the scan's `skipped` bytes. `count` entries were read.

    With `needs_gaps`, the reader finds out by how much the next score is lower than many equal ones. A sum of several
    scores needs that to tell equal documents apart, because it can round the least possible difference away.
    """

    def __init__(self, opened: OpenCollection, scan: Scan, known: ClauseScores, *, needs_gaps: bool) -> None:
        self.count = 0
        self._opened = opened
        self._scan = scan
        self._known = known
        self._orders_ids = scan.skipped_fields == 0  # equal scores are in the order of `_id`
        self._needs_gaps = needs_gaps and self._orders_ids
        rows = max(limits.MERGE_PAGE_ROWS, _FIRST_ROWS // len(opened.buckets))
        prefixes = [opened.collection.entry_prefix(bucket, scan.by) for bucket in opened.buckets]
        self._ends = [end for one in scan.ranges for end in one]
        near = [list(some) for _, some in groupby(scan.ranges, lambda one: one.low[: scan.skipped + 2])]
        self._ranges = [
            _Range(one + some[0].low, one + some[-1].high, len(one), rows) for one in prefixes for some in near
        ]

    @property
    def is_finished(self) -> bool:
        """Whether all entries were read."""
        return not self._ranges

    def next_reads(self) -> list[Steps[None]]:
        """Return the reads of the ranges that can have the best entries. The caller runs them, and then `update`."""
        self._ranges.sort(key=lambda one: (-one.frontier.score, one.frontier.last_id))
        best = self._ranges[: limits.RANGES_AT_ONCE]
        return list(map(self._read, [one for one in best if one.frontier is UNKNOWN] or best))

    def update(self) -> bool:
        """Set the frontier. Returns whether all runs have just become known, or have just ended."""
        was_unknown, self._known.frontier = self._known.frontier == UNKNOWN, merged([x.frontier for x in self._ranges])
        return not self._ranges or (was_unknown and self._known.frontier != UNKNOWN)

    def _read(self, unread: _Range) -> Steps[None]:
        page: ScanPage = yield requests.scan_page(unread.start, unread.end, limit=unread.rows, position=unread.position)
        rows, unread.position = page.rows, page.position
        self.count += len(rows)
        self._opened.keys_examined += len(rows)
        at, ends = unread.values_at, self._ends
        is_within = not rows or bisect_right(ends, unread.start[at:]) == bisect_right(ends, rows[-1][0][at:])
        self._known.add(self._entries(rows if is_within else [one for one in rows if self._has(one[0], at)], at))
        if page.position is None:
            self._ranges.remove(unread)
        elif rows and self._has(rows[-1][0], at):
            yield from self._go_on(unread, rows)
        elif rows:
            unread.start, unread.position = self._wanted_from(rows[-1][0], at), None

    def _has(self, key: bytes, values_at: int) -> bool:
        return bisect_right(self._ends, key[values_at:]) % 2 == 1

    def _wanted_from(self, key: bytes, values_at: int) -> bytes:
        """Return the key if the scan has it, and otherwise the start of the next range. There must be one."""
        place = bisect_right(self._ends, key[values_at:])
        return key if place % 2 else key[:values_at] + self._ends[place]

    def _go_on(self, unread: _Range, rows: Sequence[ScanRow]) -> Steps[None]:
        """Let a range continue after these rows, as the run of the last one. Later runs become a range of their own."""
        key, _, value = rows[-1]
        at = self._score_at(key, unread.values_at)
        middle, before = rows[len(rows) // 2][0], unread.frontier
        if before is UNKNOWN:
            size = _FIRST_ROWS if middle.startswith(key[:at]) else min(2 * unread.rows, limits.PAGE_ROWS)
            later = self._wanted_from(key[:at] + _AFTER, unread.values_at)
            self._ranges.append(_Range(later, unread.end, unread.values_at, size))
            unread.start, unread.end, unread.position = key + b"\0", key[:at] + _AFTER, None
        unread.rows = min(_GROWTH * unread.rows, limits.PAGE_ROWS)
        score, tied = _score(key[at : at + SCORE_BYTES]), key[: at + SCORE_BYTES]
        unread.has_lower = unread.has_lower and score == before.score
        lower = before.lower if unread.has_lower else nextafter(score, 0)
        if self._needs_gaps and not unread.has_lower and middle.startswith(tied):
            page: ScanPage = yield requests.scan_page(tied + _AFTER, unread.end, limit=1)
            if page.rows or page.position is None:
                lower, unread.has_lower = _score(page.rows[0][0][at : at + SCORE_BYTES]) if page.rows else 0.0, True
        last_id = key[unread.values_at + int.from_bytes(value) :] if self._orders_ids else b""
        unread.frontier = Frontier(score, last_id, lower)

    def _score_at(self, key: bytes, values_at: int) -> int:
        return key.index(END_OF_TERM, values_at + self._scan.skipped) + len(END_OF_TERM)

    def _entries(self, rows: Sequence[ScanRow], values_at: int) -> list[tuple[bytes, float]]:
        """Return the encoded `_id`s and scores of the entries that pass the test of the scan."""
        if self._orders_ids:
            return [
                (key[(end := values_at + int.from_bytes(length)) :], _score(key[end - SCORE_BYTES : end]))
                for key, _, length in rows
            ]
        keys = [row[0] for row in rows]
        ends = [values_at + int.from_bytes(row[2]) for row in rows]
        ids = [key[end:] for key, end in zip(keys, ends, strict=True)]
        places: Sequence[int] = range(len(keys))
        if (test := self._scan.test) is not None:
            places = test.passing([key[values_at:end] for key, end in zip(keys, ends, strict=True)], ids)
        starts = {place: self._score_at(keys[place], values_at) for place in places}
        return [(ids[place], _score(keys[place][at : at + SCORE_BYTES])) for place, at in starts.items()]


@lru_cache(maxsize=4_096)
def _score(column: bytes) -> float:
    return decoded_double(column, descending=True)
