"""Makes the requests of a read show one moment. There are three ways, the cheapest first:

- A large read takes the markers of its buckets when it has become large, and again at its end. If they are equal,
  nothing was written in between. If the last read with the same first request was large, it takes them before that.
- The other requests are sent again. If each has the same answer, all answers held at once, after the first round and
  before the second. A row that comes and goes in between is not noticed. A small read is repeated with the new answers.
- If the answers still differ, the read is repeated on a snapshot.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeVar, cast

from zkv.core.client.request import READ, SCAN, KeyRequest, Request
from zkv.core.client.scan import ScanPage, ScanRow, ScanWindow
from zkv.core.client.steps import Together, result_of
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import CloseRequest, SnapshotRequest
from zkv.documents.meter import tick
from zkv.documents.store.capped.options import cap_of
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import (
    CATALOGUE,
    INDEXES,
    MARKERS,
    ORDER,
    PIECE,
    SLASH,
    TABLE,
    TOTALS,
    key_group_of,
    kind_of,
)
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.snapshot_rows import SnapshotRows, TooCostly, cost_of
from zkv.documents.store.sources.open_collection import ChangedCollection, OpenCollection
from zkv.errors import SnapshotGone, ValueReplaced, ZkvError

T = TypeVar("T")
Wanted = tuple[bytes, ...] | ScanWindow  # the keys of a read, or the page of a scan
Answerer = Callable[[Sequence[Request[Any]]], Steps[list[Any]]]

_UNCHECKED_KINDS: Final = (INDEXES, PIECE)  # OpenCollection checks the first, and a piece never changes


def at_one_moment(
    state: StoreState,
    opened: OpenCollection,
    read: Callable[[], Steps[T]],
    kinds: Sequence[bytes] | None,
    needs_check: Callable[[T], bool] = lambda _: True,
) -> Steps[T]:
    """Do a read of one collection that can be repeated, with the requests `requests.read_rows` and `scan_page`.

    `kinds`: of the rows that it reads beside index rows and the entries of `opened.indexes`; None: only a small read
    is checked, and none takes a snapshot. Then, and above a snapshot's limits, the result can be of several moments.
    """
    if state.is_at_one_moment:
        return (yield from read())
    record = _Record(state, opened, {}, may_look_ahead=kinds is not None)
    for left in reversed(range(limits.MOMENT_ATTEMPTS)):
        result = yield from _run(read(), record.answer)
        record.remember_size()
        if not needs_check(result) or (kinds is None and record.is_large) or (yield from record.is_one_moment()):
            return result
        if record.is_large or not left:
            break
        record = _Record(state, opened, record.new_answers)
    cost_max = max(limits.SNAPSHOT_ROWS_MAX, limits.SNAPSHOT_FACTOR * record.cost)
    if kinds is None or (yield from opened.documents()) > cost_max:
        return result
    with suppress(TooCostly):
        return (yield from _on_snapshot(state, opened, read, kinds, cost_max))
    return (yield from read())


def _run(steps: Steps[T], answerer: Answerer) -> Steps[T]:
    """Do the steps with these answers to their requests."""
    answer: Any = None
    while True:
        try:
            request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
        except StopIteration as end:
            return cast(T, end.value)
        try:
            if isinstance(request, Together):
                answer = yield from answerer(request.requests)
            else:
                answer = (yield from answerer([request]))[0] if isinstance(request, KeyRequest) else (yield request)
        except ZkvError as error:
            answer = error


def _on_snapshot(
    state: StoreState, opened: OpenCollection, read: Callable[[], Steps[T]], kinds: Sequence[bytes], cost_max: int
) -> Steps[T]:
    snapshot: OpenSnapshot = yield SnapshotRequest([TABLE])
    entries = [index.prefix for index in opened.indexes]
    order = (TOTALS, ORDER) if cap_of(opened.collection) is not None else ()
    rows = SnapshotRows(snapshot, opened.collection, [*kinds, *entries, *order], cost_max)
    opened.is_in_key_order = True
    try:
        result = yield from _run(read(), partial(_answer_from, state, rows))
    except (ZkvError, ChangedCollection, TooCostly) as error:
        yield from _close(snapshot)
        if isinstance(error, SnapshotGone):
            raise ChangedCollection from None  # the read begins again
        raise
    finally:
        opened.is_in_key_order = False
    yield from _close(snapshot)
    return result


def _answer_from(state: StoreState, rows: SnapshotRows, batch: Sequence[Request[Any]]) -> Steps[list[Any]]:
    tick()  # answers from memory must not keep other operations waiting
    answers: list[Any] = []
    for request in cast(Sequence[KeyRequest[Any]], batch):
        items: Any = request.items
        if request.kind == READ:
            answers.append((yield from rows.read(items)))
        else:
            answers.append((yield from rows.scan(items[0]) if request.kind == SCAN else _kept_piece(request)))
    return answers


def _kept_piece(request: Request[T]) -> Steps[T]:
    """Nodes keep the pieces of large values while a snapshot is open."""
    try:
        return (yield from result_of(request))
    except ValueReplaced as error:
        raise SnapshotGone("another leader has deleted a large document of this snapshot") from error


def _close(snapshot: OpenSnapshot) -> Steps[None]:
    with suppress(ZkvError):  # the client also closes a snapshot that nothing refers to
        yield CloseRequest(snapshot.number)


class _Record:
    """The answers that one attempt has used. `known`: earlier answers, each of which replaces one request.

    `new_answers`: those of the second round, while the read is small. `may_look_ahead`: a read that will probably be
    large takes the markers first, so that no request needs a second round.
    """

    def __init__(
        self, state: StoreState, opened: OpenCollection, known: dict[Wanted, Any], *, may_look_ahead: bool = False
    ) -> None:
        self.new_answers: dict[Wanted, Any] = {}
        self._state = state
        self._opened = opened
        self._answers: dict[Wanted, Any] = {}  # from before the markers
        self._markers: object = None
        self._may_look_ahead = may_look_ahead
        self._first: ScanWindow | None = None  # the first request, if the read may look ahead
        self._first_markers: object = None  # from before it
        self._later: list[tuple[Wanted, object]] = []  # the versions in the answers after the markers
        self._known = known
        self._is_first = not known
        self._alone: list[Wanted | None] = []  # for each round trip, its request if it had only one
        self._scanned = self._read = self._bytes = 0

    @property
    def is_large(self) -> bool:
        """Whether the read went on after limits.MOMENT_ROWS."""
        return self._markers is not None

    @property
    def cost(self) -> int:
        """See `cost_of`."""
        return cost_of(self._scanned + self._read, self._bytes)

    def answer(self, batch: Sequence[Request[Any]]) -> Steps[list[Any]]:
        """Get the answers to requests, and keep what their check needs."""
        wanted = [_wanted(request) for request in batch]
        is_full = max(self._scanned, self._read) > limits.MOMENT_ROWS or self._bytes > limits.MOMENT_BYTES
        if is_full and not self.is_large and any(wanted):
            self._known = {}
            yield from self._become_large()
        elif self._may_look_ahead and any(wanted):
            self._may_look_ahead = False
            self._first = wanted[0] if isinstance(wanted[0], ScanWindow) else None
            if self._first in self._state.large_reads:
                self._first_markers = yield from self._read_markers()
        answers = [self._known.pop(one, None) if one is not None else None for one in wanted]
        unknown = [place for place, answer in enumerate(answers) if answer is None]
        if len(unknown) == 1:
            answers[unknown[0]] = yield batch[unknown[0]]
        elif unknown:
            for place, answer in zip(unknown, (yield Together([batch[one] for one in unknown])), strict=True):
                answers[place] = answer
        if any(wanted):
            self._alone.append(wanted[0] if len(batch) == 1 and unknown and wanted[0] not in self._answers else None)
        for one, answer in zip(wanted, answers, strict=True):
            if one is not None and not isinstance(answer, ZkvError):
                self._add(one, answer)
        return answers

    def remember_size(self) -> None:
        """Tell the next read with the same first request whether this one was large."""
        if self._first is not None and (self.is_large or self._first_markers is not None):
            self._state.large_reads.learn(self._first, is_large=self.is_large)

    def _become_large(self) -> Steps[None]:
        if self._first_markers is None:
            self._markers = yield from self._read_markers()
        else:
            self._later = [(wanted, _versions_in(answer)) for wanted, answer in self._answers.items()]
            self._markers, self._answers = self._first_markers, {}

    def is_one_moment(self) -> Steps[bool]:
        """Whether all answers held at once."""
        unsure = self._unsure()
        if unsure:
            answers = yield from self._state.run_all([_ask(wanted) for wanted in unsure])
            self.new_answers = dict(zip(unsure, answers, strict=True))
            if any(self._answers[wanted] != answer for wanted, answer in self.new_answers.items()):
                return False
        if not self.is_large or (yield from self._read_markers()) == self._markers:
            return True
        for start in range(0, len(self._later), limits.RANGES_AT_ONCE):
            some = self._later[start : start + limits.RANGES_AT_ONCE]
            answers = yield from self._state.run_all([_ask(wanted) for wanted, _ in some])
            if list(map(_versions_in, answers)) != [versions for _, versions in some]:
                return False
        return True

    def _unsure(self) -> list[Wanted]:
        """The requests from before the markers that must be sent again."""
        if self.is_large:
            return list(self._answers)
        if (len(self._answers) <= 1 and all(map(_is_of_one_shard, self._answers))) or self._is_as_of_first():
            return []
        # One shard answers a request at one moment. If the others hold before and after the last one, that suffices.
        last = self._alone[-1]
        is_atomic = last is not None and _is_of_one_shard(last)
        return [wanted for wanted in self._answers if not (is_atomic and wanted == last)]

    def _read_markers(self) -> Steps[object]:
        keys = [prefix + kind for prefix in self._opened.collection.roots for kind in MARKERS]
        return _versions_in((yield requests.read_rows(keys)))

    def _add(self, wanted: Wanted, answer: Any) -> None:
        if self.is_large:
            self._later.append((wanted, _versions_in(answer)))
        else:
            self._answers.setdefault(wanted, answer)
        if isinstance(wanted, ScanWindow):
            self._scanned += len(answer.rows)
            self._bytes += sum([len(row[2]) for row in answer.rows])
        else:
            self._read += len(wanted) - 1  # one is an index row
            self._bytes += sum([len(row.value) for row in answer.values() if row is not None])

    def _is_as_of_first(self) -> bool:
        """Whether a page came first, and then only rows of its bucket that are older than one of the page's."""
        first, *others = self._answers
        if self._opened.collection.has_roots:
            return False
        if not self._is_first or not isinstance(first, ScanWindow) or self._alone[0] is None:
            return False
        rows: Sequence[ScanRow] = self._answers[first].rows
        newest, prefix = max([row[1] for row in rows], default=0), key_group_of(first.start) + SLASH
        return not any(isinstance(one, ScanWindow) for one in others) and all(
            key == prefix + INDEXES or (key.startswith(prefix) and row is not None and row.version <= newest)
            for one in others
            for key, row in self._answers[one].items()
        )


def _versions_in(answer: Any) -> object:
    """What differs after each change of the rows in an answer."""
    if isinstance(answer, ScanPage):
        return answer.position, len(answer.rows), max([row[1] for row in answer.rows], default=0)
    return {key: row.version for key, row in answer.items() if row is not None}


def _wanted(request: Request[Any]) -> Wanted | None:
    """What the request reads; None: it needs no check."""
    assert isinstance(request, KeyRequest)
    if request.kind == SCAN:
        window = cast(ScanWindow, request.items[0])
        return None if window.start.startswith(CATALOGUE) else window
    if request.kind != READ:  # a piece never changes
        return None
    keys = cast(tuple[bytes, ...], request.items)
    return None if keys[-1].startswith(CATALOGUE) or kind_of(keys[-1]) in _UNCHECKED_KINDS else keys


def _is_of_one_shard(wanted: Wanted) -> bool:
    """Whether one shard answers, apart from an index row in a root. A bucket with its own index row is not cut."""
    return isinstance(wanted, ScanWindow) or len(wanted) <= 2 or len(set(map(key_group_of, wanted))) == 1


def _ask(wanted: Wanted) -> Steps[Any]:
    if not isinstance(wanted, ScanWindow):
        return (yield requests.read_rows(wanted))
    start, end, _, limit, reverse, position, *_ = wanted
    return (yield requests.scan_page(start, end, limit=limit, reverse=reverse, position=position))
