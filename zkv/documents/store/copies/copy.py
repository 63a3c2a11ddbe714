"""Loads the copy of one collection, keeps it fresh, and builds its columns (rule 117).

One call at a time has the *turn*, and only that call changes the copy. It runs no code of a program meanwhile. The
calls that arrive during a turn share the next one, whose request is sent after each of them has begun.
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.client.changefeeds.follower import Follower
from zkv.core.client.scan import ScanPage
from zkv.core.client.steps import TimeLimited, Together
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.meter import CURRENT
from zkv.documents.store.copies import costs
from zkv.documents.store.copies.columns import Definition
from zkv.documents.store.copies.question import Declined
from zkv.documents.store.copies.table import Table
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection, index_row_keys
from zkv.documents.store.layout.keys import DOCUMENT, INDEXES, kind_of
from zkv.documents.store.layout.piece_headers import as_bytes, has_header
from zkv.documents.store.layout.requests import UNTIL_WOKEN, Steps
from zkv.errors import Overloaded, Timeout, Unavailable, ZkvError

KEEP_S: Final = 300  # a copy that is not refreshed for this long is freed, and the shards stop keeping its changes
HELD_BYTES = 256 * 1024  # of the changes that one call applies
LARGE_DOCUMENT: Final = "the collection has a document of about 1 MiB or more"
_PASSES_MAX: Final = 3  # of one turn over several shards
_PAUSES_MAX: Final = 40  # of a call that waits for the turns of others

type Refresh = Steps[list[Change]]


class _Waiter:
    """A call that needs a refresh. It ends with a `table` of which it is a reader, or with None."""

    def __init__(self, wanted: Sequence[Definition]) -> None:
        self.meter = CURRENT.get()
        self.wanted = wanted
        self.table: Table | None = None
        self.has_ended = False


class Copy:
    """The copy of one stored collection. `lock` guards the turn, the waiting calls and the readers of the table.

    - `failure`: why the copy is of no further use, or None. It is empty if a new copy may succeed.
    - `upkeep`, `investment`: what its changes and failures, and its load and columns, have cost since the last `bill`.
    - `idle_rounds`: how often the pool has looked at it since its last refresh.

    Invariants: the feed begins before the first scan, and scans and refreshes take turns. So a refresh that begins
    after the last scan leaves the documents of one moment. A turn that is interrupted anywhere but at a request may
    have lost changes, and is a failure.
    """

    def __init__(
        self,
        collection: Collection,
        lock: AbstractContextManager[Any],
        timeout_s: float,
        around: Callable[[Refresh], Refresh] | None,
    ) -> None:
        self.id = collection.id
        self.table = Table(len(collection.prefixes[0] + DOCUMENT))
        self.size = 0
        self.failure: str | None = None
        self.upkeep = self.investment = self.idle_rounds = 0
        self._lock, self._timeout_s, self._around = lock, timeout_s, around
        self._feed = Follower(keep_s=KEEP_S, kinds=INDEXES + DOCUMENT, timeout_s=timeout_s, held_bytes=HELD_BYTES)
        self._unread = index_row_keys(collection.roots)
        self._scans: dict[bytes, bytes | None] = dict.fromkeys(prefix + DOCUMENT for prefix in collection.prefixes)
        self._waiting: list[_Waiter] = []
        self._has_turn = False
        self._is_whole = True

    @property
    def is_loaded(self) -> bool:
        """Whether all documents were read."""
        return not self._scans

    def fresh(self, wanted: Sequence[Definition], wished: Sequence[Definition], budget: int) -> Steps[Table]:
        """Return the table with each commit that was acknowledged before this call. Call `release` with it afterwards.

        If this call gets the turn, it spends up to `budget` on the `wanted` columns, and then on the `wished` ones.
        Raises Declined and ZkvError.
        """
        own, pauses = _Waiter(wanted), 0
        with self._lock:
            self._waiting.append(own)
        try:
            while not own.has_ended and pauses < _PAUSES_MAX:
                if (served := self._take_turn(own)) is not None:
                    needs = {one.name: one for waiter in served for one in waiter.wanted}
                    yield from self._turn(served, self._serve([*needs.values()], wished, budget))
                elif own.meter.can_block:
                    own.meter.block(UNTIL_WOKEN.pause_s)
                else:
                    yield UNTIL_WOKEN
                pauses += 1
            if own.table is None:
                raise Declined(self.failure or "")
            table, own.table = own.table, None
            return table
        finally:
            self._leave(own)

    def release(self, table: Table) -> None:
        """End a read of the table."""
        with self._lock:
            table.readers -= 1

    def advance(self, wanted: Sequence[Definition], budget: int) -> Steps[None]:
        """Spend up to `budget` on the load and then on these columns, while no other call needs the turn."""
        end = self.investment + budget
        while self.investment < end and self.failure is None and (self._scans or self.table.cost_to_build(wanted)):
            if self._take_turn(None) is None:
                return
            yield from self._turn([], self._step(wanted, min(end - self.investment, costs.STEP)))

    def _take_turn(self, own: _Waiter | None) -> list[_Waiter] | None:
        """Return the calls that the new turn serves, or None if another call has the turn or needs it."""
        with self._lock:
            if self._has_turn or (self._waiting if own is None else own.has_ended):
                return None
            served, self._waiting, self._has_turn = self._waiting, [], True
            return served

    def _turn(self, served: Sequence[_Waiter], work: Steps[bool]) -> Steps[None]:
        """Do the work of a turn. If that returns True, the table is fresh, and the served calls become its readers."""
        is_fresh = False
        try:
            if self.failure is None:
                self._is_whole = False
                is_fresh = yield from work
                self.size, self._is_whole = self.table.size, True
        except Declined as reason:
            self.failure = str(reason)
        finally:
            self._end_turn(served, is_fresh=is_fresh)

    def _end_turn(self, served: Sequence[_Waiter], *, is_fresh: bool) -> None:
        with self._lock:
            self.failure = self.failure or (None if self._is_whole else "")
            for waiter in served:
                if is_fresh and self.failure is None and not waiter.has_ended:
                    waiter.table = self.table
                    self.table.readers += 1
                waiter.has_ended = True
            self._has_turn, woken = False, [*served, *self._waiting[:1]]
        for waiter in woken:
            if waiter.meter is not CURRENT.get():
                waiter.meter.wake()

    def _leave(self, own: _Waiter) -> None:
        with self._lock:
            if own.table is not None:
                own.table.readers -= 1
            if not own.has_ended and own in self._waiting:
                self._waiting.remove(own)
                for following in self._waiting[:1]:
                    following.meter.wake()
            own.has_ended = True

    def _serve(self, wanted: Sequence[Definition], wished: Sequence[Definition], budget: int) -> Steps[bool]:
        """A cut by the clocks of several shards can omit an earlier commit. A pass without changes rules that out."""
        for _ in range(_PASSES_MAX):
            is_moving = (yield from self._refresh()) and self._feed.is_spread
            if not (is_moving and self._feed.is_current):
                break
        self._build(wished, self._build(wanted, budget))
        return self._feed.is_current and not is_moving

    def _step(self, wanted: Sequence[Definition], budget: int) -> Steps[bool]:
        if self._unread:
            yield from self._asking(self._feed.follow([self.id]))
            self.investment += costs.BEGIN
        elif self.idle_rounds:  # a slow load must keep the shards from dropping its changes
            yield from self._refresh()
        if self._scans:
            yield from self._scan(budget)
        else:
            self._build(wanted, budget)
        return False

    def _build(self, definitions: Sequence[Definition], budget: int) -> int:
        """Return what is left of the budget."""
        while definitions and budget > 0 and (cost := self.table.build(definitions, budget)):
            self.investment += cost
            budget -= cost
        return budget

    def _refresh(self) -> Steps[bool]:
        """Apply the next changes, and return whether there were any."""
        steps = self._feed.refresh()
        changes = yield from self._asking(steps if self._around is None else self._around(steps))
        self.idle_rounds = 0
        if changes:
            self._apply(changes)
        return bool(changes)

    def _apply(self, changes: Sequence[Change]) -> None:
        rows: dict[bytes, bytes | None] = {}
        versions: dict[bytes, int] = {}
        for change in changes:
            if kind_of(change.key) == DOCUMENT:
                rows[change.key] = None if change.stored is None else as_bytes(change.stored)
            elif change.stored is None:  # the collection was dropped
                raise Declined("")
            else:
                versions[change.key] = change.version
        self._write(rows, versions)
        self.upkeep += costs.CHANGE * len(changes) + len(rows) * sum(
            [self.table.cost_of(one.definition) for one in self.table.columns.values()]
        )

    def _scan(self, budget: int) -> Steps[None]:
        """Read the next pages of the buckets. The first scan also reads the index rows."""
        table = self.table
        each_cost = costs.LOADED_DOCUMENT + table.content_bytes // (costs.BYTES * len(table.live) + 1)
        count = min(max(budget // each_cost // len(self._scans), limits.FIRST_PAGE_ROWS), limits.PAGE_ROWS)
        scans = dict(self._scans)
        asked = [
            requests.scan_page(start, after_prefix(start), limit=count, position=at) for start, at in scans.items()
        ]
        answers = yield from self._asking(
            all_answers([*asked, *([requests.read_rows(self._unread)] if self._unread else [])], self._timeout_s)
        )
        index_rows = answers.pop() if self._unread else {}
        if None in index_rows.values():
            raise Declined("")
        pages: list[ScanPage] = answers
        rows = {key: content for page in pages for key, _, content in page.rows}
        self._write(dict(rows), {key: row.version for key, row in index_rows.items()})
        self._scans = {
            start: page.position for start, page in zip(scans, pages, strict=True) if page.position is not None
        }
        self._unread = []
        self.investment += (
            costs.REFRESH + costs.LOADED_DOCUMENT * len(rows) + sum(map(len, rows.values())) // costs.BYTES
        )

    def _write(self, rows: dict[bytes, bytes | None], versions: dict[bytes, int]) -> None:
        """A table gets readers only at the end of a turn. So if it has none now, this turn can change it."""
        if has_header(list(filter(None, rows.values()))):
            raise Declined(LARGE_DOCUMENT)
        if self.table.readers:
            self.table = self.table.successor()
        self.table.versions |= versions
        self.table.write(rows)

    def _asking[T](self, steps: Steps[T]) -> Steps[T]:
        """Run requests after which the copy is unchanged if they are cancelled, or fail in a way that can pass."""
        try:
            return (yield from steps)
        except Unavailable, Timeout, Overloaded:
            self.upkeep += costs.FAILED_REFRESH
            self._is_whole = True
            raise
        except GeneratorExit:
            self._is_whole = True
            raise


def all_answers(asked: Sequence[Any], timeout_s: float) -> Steps[list[Any]]:
    """Send requests together, and return their results. Raises the first error."""
    answers: list[Any] = yield TimeLimited(Together(asked), timeout_s)
    for answer in answers:
        if isinstance(answer, ZkvError):
            raise answer
    return answers
