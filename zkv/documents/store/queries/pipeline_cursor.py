"""Feeds the documents of a query through an aggregation pipeline, and returns the results in batches."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Any, NamedTuple, cast

from zkv.documents.aggregation.accumulators import TIMES
from zkv.documents.aggregation.stage import Item, ParsedStages, Wait, waiting
from zkv.documents.aggregation.tallies import Tally, counting_of
from zkv.documents.aggregation.used_paths import pipeline_fields, pipeline_paths
from zkv.documents.meter import Hold, tick
from zkv.documents.scalars.sizes import Size
from zkv.documents.spilling.sorter import Sorter
from zkv.documents.spilling.temporary_files import Disk
from zkv.documents.store.copies.asks import Counts
from zkv.documents.store.copies.attempts import Ask, by_copy
from zkv.documents.store.layout.bson_codec import Document, encode_result
from zkv.documents.store.layout.exact_bson import exact_document
from zkv.documents.store.layout.page_decoding import exact_fields, exact_page
from zkv.documents.store.layout.pages import as_page
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.queries.cursors import BATCH_BYTES_MAX
from zkv.documents.store.reading.intercepted_requests import with_requests
from zkv.documents.store.reading.query_execution import Matches
from zkv.documents.store.reading.sorting import failed_before
from zkv.documents.store.sources.counted_source import Counted

Keep = Callable[[bytes], bool]  # takes a result, and returns whether there are enough


class PipelineRun:
    """One run of a pipeline, which computes results only as far as `advance` asks for them.

    `start` turns the documents of `matches` into results. `matches` is None if the pipeline reads no collection. Of
    its documents, only the fields that the `stages` use are decoded. With `ask`, a copy can supply them.

    The documents that the first call of `advance` reads from `matches` show one moment. Reads of other collections, as
    by `$lookup`, are not part of that moment.
    """

    def __init__(
        self,
        matches: Matches | None,
        start: Callable[[Iterable[Item]], Iterator[Item]],
        stages: ParsedStages | None = None,
        ask: Ask[Counts] | None = None,
    ) -> None:
        self._ask = ask
        self._stages = stages or []
        self.is_finished = False
        self._matches = matches
        self._start = start
        self._results: Iterator[Item] | None = None
        self._has_failed = False

    def advance(self, keep: Keep, forget: Callable[[], None]) -> Steps[None]:
        """Pass results to `keep` until it returns True or the pipeline ends.

        The first call can start over to get one moment. It calls `forget` before each attempt, so that the caller drops
        the results so far.
        """
        if self._has_failed:  # the generators of the stages have ended
            raise failed_before()
        self._has_failed = True
        if self._results is not None:
            yield from self._compute(self._results, keep, is_in_moment=False)
        elif self._matches is None:
            forget()
            yield from self._compute(self._start(()), keep, is_in_moment=False)
        else:
            attempts = self._matches.at_one_moment(partial(self._attempt, self._matches, keep, forget))
            usual = with_requests(attempts, lambda request: request.own if type(request) is _Aside else request)
            use = partial(self._from_copy, self._matches, keep)
            yield from usual if self._ask is None else by_copy(self._matches, self._ask, use, usual)
        self._has_failed = False

    def _attempt(self, matches: Matches, keep: Keep, forget: Callable[[], None]) -> Steps[None]:
        forget()
        return self._compute(self._start(_documents(matches, self._stages)), keep, is_in_moment=True)

    def _from_copy(self, matches: Matches, keep: Keep, found: Counts) -> Steps[None]:
        counted, page = found
        matches.serve(page)
        return self._compute(self._start(chain(counted, _documents(matches, self._stages))), keep, is_in_moment=False)

    def _compute(self, results: Iterator[Item], keep: Keep, *, is_in_moment: bool) -> Steps[None]:
        self._results, self.is_finished = results, False
        for item in results:
            tick()
            if not isinstance(item, Wait):
                if keep(encode_result(item)):
                    return
            elif is_in_moment and not item.is_of_source:
                item.result = yield from with_requests(item.steps, _Aside)
            else:
                item.result = yield from item.steps
        self.is_finished = True


class _Aside(NamedTuple):
    """A request that `at_one_moment` passes on without a check."""

    own: Any


def _documents(matches: Matches, stages: ParsedStages) -> Iterator[Item]:
    grouped = pipeline_paths(stages)
    paths = matches.used_paths = pipeline_fields(stages) if grouped is None else grouped
    decoded = exact_fields if grouped is None else exact_page
    matches.is_grouped = "$group" in [name for name, _ in stages]
    tally = None if (counting := counting_of(stages)) is None else Tally(counting)
    while not matches.is_finished:
        page = yield from waiting(matches.next_page(), is_of_source=True)
        documents = matches.in_form(page, decoded(page, paths), paths)
        if page and matches.plan and matches.plan.reader and isinstance(page[0], Counted):
            yield from (
                {**one, TIMES: cast(Counted, stored).times} for one, stored in zip(documents, page, strict=True)
            )
        else:
            yield from documents if tally is None else tally.add(documents, sum(map(len, as_page(page).contents)))
    if tally is not None:
        yield from tally.results()


class PipelineCursor:
    """The `Cursor` of a pipeline. It computes one result ahead, to know whether the pipeline has ended."""

    def __init__(self, run: PipelineRun) -> None:
        self._run = run
        self._ready: deque[bytes] = deque()
        self._hold = Hold()

    @property
    def is_exhausted(self) -> bool:
        """Whether the cursor has returned all of its results."""
        return self._run.is_finished and not self._ready

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """Return at most `count` further results as BSON, within `byte_limit` unless there is only one."""

        def is_enough() -> bool:
            return len(self._ready) > count or (len(self._ready) > 1 and self._hold.size > byte_limit)

        def keep(content: bytes) -> bool:
            self._hold.add(len(content))
            self._ready.append(content)
            return is_enough()

        if not self._run.is_finished and not is_enough():
            yield from self._run.advance(keep, self._forget)
        batch: list[bytes] = []
        size = 0
        while self._ready and len(batch) < count and (not batch or size + len(self._ready[0]) <= byte_limit):
            size += len(self._ready[0])
            batch.append(self._ready.popleft())
        self._hold.add(-size)
        return batch

    def _forget(self) -> None:
        self._ready, self._hold = deque(), Hold()


def all_results(run: PipelineRun, disk: Disk) -> Steps[Iterator[Document]]:
    """Compute all results before the first is stored, so that the pipeline never reads what it has written."""
    kept: list[Sorter[bytes]] = []

    def forget() -> None:
        kept[:] = [Sorter(disk, "", measure=lambda content: Size(len(content), len(content)))]

    def keep(content: bytes) -> bool:
        kept[0].add(0, content)
        return False

    yield from run.advance(keep, forget)
    return map(exact_document, kept[0].items())
