"""Draws random documents for `$sample`.

Keys do not tell how many documents lie between them. So the first sample of a collection reads all rows, without
decoding them, and divides the keys into segments of a few documents each. A draw chooses a segment and a position in
it, and is repeated if no document is there.

The draws are uniform as long as no segment has grown beyond its size. That holds in an unchanged collection, after
deletions, and after inserts with the greatest `_id`s. Other new documents are less likely to be drawn, until a draw
splits their segment or the map of segments is replaced.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.core.client.scan import ScanPage, ScanRow
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.meter import tick
from zkv.documents.store.caches.sample_segments import Segments
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.keys import COUNT, DOCUMENT, bucket_number_of
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource
from zkv.documents.store.sources.sources import Source

_DRAWS_MAX: Final = 20  # for each wanted document; with more, the collection has shrunk, and all of it is read


class Sampler(NamedTuple):
    """A `Reader` of `size` different random documents.

    In a small collection it reads all documents. The stage `$sample` follows it in either case.
    """

    state: StoreState
    size: int

    @property
    def indexes(self) -> Sequence[Index]:
        """No index is read, so the result is empty."""
        return ()

    def source(self, opened: OpenCollection, run_all: RunAll) -> Source:
        """Create a source of `size` random documents, or of all documents where reading them all is cheaper."""
        return CompleteSource(opened, _Draws(self.state, opened, self.size))

    def stage(self) -> Document:
        """Describe the read as the stage `SAMPLE` of `explain`, with the size of the sample."""
        return {"stage": "SAMPLE", "size": self.size}


class _Draws:
    """The `Source` of a Sampler. It draws `size` different documents from random segments, or else scans all."""

    def __init__(self, state: StoreState, opened: OpenCollection, size: int) -> None:
        self._state = state
        self._opened = opened
        self._size = size
        self._random = state.environment().random
        self._prefixes = [prefix + DOCUMENT for prefix in opened.collection.prefixes]
        self._draws_left = _DRAWS_MAX * (size + 1)
        self._seen: set[bytes] = set()
        self._segments: Segments | None = None
        self._all: Source | None = None

    @property
    def is_finished(self) -> bool:
        """Whether `size` different documents were drawn, or the scan that has replaced the draws has ended."""
        return self._all.is_finished if self._all is not None else self._wanted <= 0

    @property
    def _wanted(self) -> int:
        return self._size + self._opened.hidden - len(self._seen)

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """Draw further random documents. If draws are too costly or keep missing, scan the collection instead."""
        if self._all is None and self._segments is None:
            self._segments = yield from self._map()
        if self._all is None and (self._segments is None or self._draws_left <= 0):
            self._all = Plan().source(self._opened, None, self._state.run_all, None)
        if self._all is not None:
            return [one for one in (yield from self._all.next_page(limit)) if one.encoded_id not in self._seen]
        assert self._segments is not None
        return (yield from self._draw(self._segments, min(self._wanted, limits.RANGES_AT_ONCE)))

    def _map(self) -> Steps[Segments | None]:
        """Return the cached or a new map of segments, or None if reading all documents is cheaper.

        If the counts have changed, the last segment of each bucket is read again, because new `_id`s usually go there.
        """
        collection, run_all = self._opened.collection, self._state.run_all
        counts = yield requests.read_rows([root + COUNT for root in collection.roots])
        documents = collection.earlier_count + sum(int(row.value) for row in counts.values() if row is not None)
        if documents < limits.SAMPLED_ROWS_MIN + limits.SAMPLED_FACTOR * self._size:
            return None
        self._opened.needs_moment = False
        segments = self._state.client.segments.find(collection.id)
        if segments is not None and segments.versions != counts:
            lasts = [segments.last_before(after_prefix(prefix)) for prefix in self._prefixes]
            yield from run_all([self._read(segments, start) for start in lasts])
        if segments is None or not segments.fits(documents):
            segments = Segments(self._prefixes, documents)
            for prefix in self._prefixes:
                yield from self._read(segments, prefix)
            segments.known = documents
        segments.versions = counts
        self._state.client.segments.keep(collection.id, segments)
        return segments

    def _draw(self, segments: Segments, count: int) -> Steps[list[Stored]]:
        self._draws_left -= count
        starts = [segments.starts[int(self._random() * len(segments.starts))] for _ in range(count)]
        rows = yield from self._state.run_all([self._read(segments, start) for start in starts])
        yield from self._opened.check()
        found: list[Stored] = []
        for key, version, value in filter(None, rows):
            encoded = key[len(self._prefixes[0]) :]
            if encoded not in self._seen:
                self._seen.add(encoded)
                self._opened.passed -= 1
                found.append(Stored(bucket_number_of(key), encoded, Row(version, value)))
        return found

    def _read(self, segments: Segments, start: bytes) -> Steps[ScanRow | None]:
        """Read the segment that begins at `start`, and split it if it is overfull.

        Returns the row at a random one of its positions, or None if the segment has too few rows to fill that position.
        """
        end = segments.end_of(start, after_prefix(start[: len(self._prefixes[0])]))
        chosen: ScanRow | None = None
        inner: list[bytes] = []
        count, position = 0, None
        while True:
            page: ScanPage = yield requests.scan_page(start, end, limit=limits.PAGE_ROWS, position=position)
            tick()
            rows, position = page.rows, page.position
            if rows and (place := int(self._random() * (count + len(rows))) - count) >= 0:
                chosen = rows[place]  # each row so far has the same chance
            inner += [row[0] for row in rows[-count % segments.rows :: segments.rows]]
            count += len(rows)
            if position is None:
                break
        self._opened.passed += count
        if len(inner) > 1:
            segments.split(start, end, inner[1:], count)
        return chosen if self._random() * segments.rows < count else None
