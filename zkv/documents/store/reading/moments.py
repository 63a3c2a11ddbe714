"""Makes the requests of a small read show one moment.

The requests are sent again. If each has the same answer, all answers held at once, after the first round and before
the second. Otherwise the read is repeated with the new answers. A row that comes and goes in between is not noticed.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, TypeVar, cast

from zkv.core.client.request import READ, KeyRequest, Request
from zkv.core.client.scan import ScanRow, ScanWindow
from zkv.documents.store import limits, requests
from zkv.documents.store.keys import CATALOGUE, INDEXES, PIECE, SLASH, group_of, kind_of
from zkv.documents.store.parallel import Together
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState
from zkv.errors import ZkvError

T = TypeVar("T")
Wanted = tuple[bytes, ...] | ScanWindow  # the keys of a read, or the page of a scan

_UNCHECKED_KINDS: Final = (INDEXES, PIECE)  # OpenCollection checks the first, and a piece never changes


def at_one_moment(
    state: StoreState, read: Callable[[], Steps[T]], needs_check: Callable[[T], bool] = lambda _: True
) -> Steps[T]:
    """Do a read that can be repeated, and whose requests are those of `requests.read_rows` and `scan_page`.

    After limits.MOMENT_ATTEMPTS, or above limits.MOMENT_ROWS, the result can be of several moments.
    """
    known: dict[Wanted, Any] = {}
    for _ in range(0 if state.is_in_transaction else limits.MOMENT_ATTEMPTS):
        record = _Record(known)
        result = yield from record.run(read())
        unsure = record.unsure() if needs_check(result) else []
        if not unsure:
            return result
        answers = yield from state.run_all([_ask(wanted) for wanted in unsure])
        known = dict(zip(unsure, answers, strict=True))
        if all(record.answers[wanted] == answer for wanted, answer in known.items()):
            return result
    return (yield from read())


class _Record:
    """The answers that one attempt has used. `known`: earlier answers, each of which replaces one request."""

    def __init__(self, known: dict[Wanted, Any]) -> None:
        self.answers: dict[Wanted, Any] = {}
        self._known = known
        self._is_first = not known
        self._alone: list[Wanted | None] = []  # for each round trip, its request if it had only one
        self._scanned = self._read = self._bytes = 0

    @property
    def _is_large(self) -> bool:
        return max(self._scanned, self._read) > limits.MOMENT_ROWS or self._bytes > limits.MOMENT_BYTES

    def run(self, steps: Steps[T]) -> Steps[T]:
        """Do the steps, and keep the answers."""
        answer: Any = None
        while True:
            try:
                request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
            except StopIteration as end:
                return cast(T, end.value)
            is_several = isinstance(request, Together)
            try:
                answers = yield from self._answer(request.requests if isinstance(request, Together) else [request])
            except ZkvError as error:
                answer = error
            else:
                answer = answers if is_several else answers[0]

    def unsure(self) -> list[Wanted]:
        """The requests that must be sent again."""
        if len(self.answers) <= 1 or self._is_large or self._is_as_of_first():
            return []
        # One shard answers a request at one moment. If the others hold before and after the last one, that suffices.
        last = self._alone[-1]
        is_atomic = last is not None and len({group_of(key) for key in _keys(last)}) == 1
        return [wanted for wanted in self.answers if not (is_atomic and wanted == last)]

    def _answer(self, batch: Sequence[Request[Any]]) -> Steps[list[Any]]:
        wanted = [None if self._is_large else _wanted(request) for request in batch]
        answers = [self._known.pop(one, None) if one is not None else None for one in wanted]
        unknown = [place for place, answer in enumerate(answers) if answer is None]
        if len(unknown) == 1:
            answers[unknown[0]] = yield batch[unknown[0]]
        elif unknown:
            for place, answer in zip(unknown, (yield Together([batch[one] for one in unknown])), strict=True):
                answers[place] = answer
        if any(wanted):
            self._alone.append(wanted[0] if len(batch) == 1 and unknown and wanted[0] not in self.answers else None)
        for one, answer in zip(wanted, answers, strict=True):
            if one is not None and not isinstance(answer, ZkvError):
                self._add(one, answer)
        return answers

    def _add(self, wanted: Wanted, answer: Any) -> None:
        self.answers.setdefault(wanted, answer)
        if isinstance(wanted, ScanWindow):
            self._scanned += len(answer.rows)
            self._bytes += sum([len(row[2]) for row in answer.rows])
        else:
            self._read += len(wanted) - 1  # one is an index row
            self._bytes += sum([len(row.value) for row in answer.values() if row is not None])

    def _is_as_of_first(self) -> bool:
        """Whether a page came first, and then only rows of its bucket that are older than one of the page's."""
        first, *others = self.answers
        if not self._is_first or not isinstance(first, ScanWindow) or self._alone[0] is None:
            return False
        rows: Sequence[ScanRow] = self.answers[first].rows
        newest, prefix = max([row[1] for row in rows], default=0), group_of(first.start) + SLASH
        return not any(isinstance(one, ScanWindow) for one in others) and all(
            key == prefix + INDEXES or (key.startswith(prefix) and row is not None and row.version <= newest)
            for one in others
            for key, row in self.answers[one].items()
        )


def _wanted(request: Request[Any]) -> Wanted | None:
    """What the request reads; None: it needs no check."""
    assert isinstance(request, KeyRequest)
    if request.kind != READ:
        window = cast(ScanWindow, request.items[0])
        return None if window.start.startswith(CATALOGUE) else window
    keys = cast(tuple[bytes, ...], request.items)
    return None if keys[-1].startswith(CATALOGUE) or kind_of(keys[-1]) in _UNCHECKED_KINDS else keys


def _keys(wanted: Wanted) -> Iterator[bytes]:
    return iter([wanted.start] if isinstance(wanted, ScanWindow) else wanted)


def _ask(wanted: Wanted) -> Steps[Any]:
    if not isinstance(wanted, ScanWindow):
        return (yield requests.read_rows(wanted))
    start, end, _, limit, reverse, position, _ = wanted
    return (yield requests.scan_page(start, end, limit=limit, reverse=reverse, position=position))
