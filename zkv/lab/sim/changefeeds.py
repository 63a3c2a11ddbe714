"""Simulated consumers of changefeeds. Each change must arrive once, and the changes of a key in their order.

Some consumers stop, lose what they have read since an earlier change, and continue at the cursor of that change.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Final

from zkv.core.client.changefeeds.changefeed import Change, ChangeBatch, Changefeed
from zkv.errors import HistoryGone, ZkvError
from zkv.lab.sim.environment.world import MS, SECOND, InvariantViolation, World
from zkv.lab.sim.processes.client import SimClient
from zkv.testing.checkers.history import Call, Outcome, Verb, text

_KEEP_S: Final = 30 * 86_400
_DEADLINES_MS: Final = (50, 300, 1_500)
_FINAL_MS: Final = 15_000  # longer than a request whose reply was lost
_WAIT_US: Final = 120 * SECOND
_RESTARTS: Final = 0.1
_PAUSE_US: Final = 100 * MS
_WRITES: Final = (Verb.PUT, Verb.PUT_IF_VERSION, Verb.PUT_IF_ABSENT, Verb.INCREMENT, Verb.DELETE)


class Consumer:
    """Reads the changefeed of one table, and keeps the changes for the final check.

    `begun_ns` is the time at which the feed began, or None before that. Each write that begins later must be in
    `changes`.
    """

    def __init__(self, world: World, client: SimClient, table: str) -> None:
        self.table = table
        self.changes: list[Change] = []
        self.begun_ns: int | None = None
        self.is_complete = False  # nothing was left to read
        self._world = world
        self._client = client
        self._rng = world.rng(f"changefeed {client.name} {table}")
        self._feed = Changefeed(table, prefix=None, keep_s=_KEEP_S, after=None)
        self._cursor = ""
        self._period = 0
        self._is_waiting = False

    def start(self) -> None:
        """Start to read the changefeed, and continue until `stop`."""
        self._period += 1
        self._next(self._period)

    def stop(self) -> None:
        """Send no further requests."""
        self._period += 1

    def read_rest(self, client: SimClient) -> None:
        """Stop the regular reads, and start to read the rest of the feed with `client`, without waiting for it.

        `is_complete` becomes true at the first reply without changes.
        """
        self.stop()
        self.is_complete = False
        self._client, self._feed = client, self._continued(self._cursor)
        self._read_rest(None)

    def _read_rest(self, result: object) -> None:
        if isinstance(result, ChangeBatch):
            self._add(result)
            if not result.changes:
                self.is_complete = True
                return
        self._client.send_admin(self._feed.next_request(), _FINAL_MS, self._read_rest)

    def _next(self, period: int) -> None:
        if period != self._period or self._is_waiting:
            return
        if not self._client.alive:
            self._world.after(_PAUSE_US, lambda: self._next(period))
            return
        self._is_waiting = True
        is_start = self.begun_ns is None
        request = self._feed.start_request() if is_start else self._feed.next_request()

        def on_result(result: object) -> None:
            self._is_waiting = False
            if isinstance(result, HistoryGone):
                raise InvariantViolation(f"a changefeed of table {self.table} has lost changes: {result}")
            if isinstance(result, ChangeBatch):
                if is_start:
                    self.begun_ns = self._world.now_us * 1_000
                self._add(result)
                if result.changes and self._rng.random() < _RESTARTS:
                    self._restart()
            pause_us = _PAUSE_US if isinstance(result, ZkvError) else 0
            self._world.after(pause_us, lambda: self._next(self._period if period == self._period else -1))

        self._client.send_admin(request, self._rng.choice(_DEADLINES_MS), on_result)

    def _add(self, batch: ChangeBatch) -> None:
        self.changes += batch.changes
        self._cursor = batch.cursor

    def _restart(self) -> None:
        """Simulate a restart of the consumer: forget the last few changes, and continue at the cursor before them."""
        kept = len(self.changes) - self._rng.randrange(min(20, len(self.changes)))
        del self.changes[kept:]
        self._cursor = self.changes[-1].cursor
        self._feed = self._continued(self._cursor)

    def _continued(self, cursor: str) -> Changefeed:
        return Changefeed(self.table, prefix=None, keep_s=_KEEP_S, after=cursor)


def check_changefeeds(
    world: World, clients: Sequence[SimClient], consumers: Sequence[Consumer], calls: Sequence[Call]
) -> list[str]:
    """Read the rest of each feed, and return a failure for each missed, repeated or reordered change.

    It is also a failure if the last change of a key differs from its final row, or if the rest cannot be read. A client
    that connects to every node does the reading, if there is one.
    """
    client = next((client for client in clients if client.router.endpoints.direct), clients[0])
    begun = [consumer for consumer in consumers if consumer.begun_ns is not None]
    for consumer in begun:
        consumer.read_rest(client)
    if not world.run(world.now_us + _WAIT_US, lambda: all(consumer.is_complete for consumer in begun)):
        return ["the rest of a changefeed cannot be read"]
    return [failure for consumer in begun for failure in _failures(consumer, calls)]


def _failures(consumer: Consumer, calls: Sequence[Call]) -> Iterator[str]:
    changes: dict[str, list[Change]] = {}
    for change in consumer.changes:
        changes.setdefault(f"{consumer.table}/{text(change.key)}", []).append(change)
    versions = {key: [change.version for change in own] for key, own in changes.items()}
    for key, seen in versions.items():
        if any(version >= later for version, later in pairwise(seen)):
            yield f"a changefeed has returned changes of {key} twice or out of order: versions {seen}"
    for key, version in _written(consumer, calls):
        if version not in versions.get(key, ()):
            yield f"a changefeed has missed version {version} of {key}"
    for key, row in _final_rows(calls).items():
        last = changes[key][-1] if key in changes else None
        if last is not None and (row.version or 0) != (0 if last.value is None else last.version):
            yield f"the last change of {key} is {last}, but the row has version {row.version}"


def _written(consumer: Consumer, calls: Iterable[Call]) -> Iterator[tuple[str, int]]:
    """Yield the key and version of each acknowledged write to the feed's table that began after the feed.

    Failed conditions, and deletes that found no row, are left out.
    """
    assert consumer.begun_ns is not None
    for call in calls:
        outcome = call.outcome
        is_later = call.invoked_ns > consumer.begun_ns and call.key.startswith(consumer.table + "/")
        if outcome is None or outcome.failed or not outcome.version or not is_later or call.op not in _WRITES:
            continue
        if call.op is not Verb.DELETE or outcome.found:
            yield call.key, outcome.version


def _final_rows(calls: Iterable[Call]) -> dict[str, Outcome]:
    """Return the result of the last linearizable read of each key. These reads come after all writes."""
    reads = [call for call in calls if call.op is Verb.GET and call.stale_ms in (None, -1)]
    return {call.key: call.outcome for call in reads if call.outcome is not None}
