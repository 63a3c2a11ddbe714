"""Commits a transaction that has several parts for each shard, or very many shards (rule 54).

The first part of the first shard is the commit. All other parts prepare before it, including those of the same shard.
Each shard has one part in flight, and all shards together only a few, so that no turn of a node takes long. All
sequence numbers are allotted at the start. After a split, a part that has had no effect is cut, and its pieces share
its numbers.
"""

from collections import deque
from collections.abc import Callable, Generator, Sequence
from operator import itemgetter
from typing import Final, cast

from zkv import limits
from zkv.core.client.attempts import NEVER, SubRequest
from zkv.core.client.request import WRITE, InnerToken, PartRequest, ReplyInfo
from zkv.core.client.state import ClientState
from zkv.core.client.transactions.part_plan import (
    PlannedPart,
    UnknownShardError,
    cut_by_shards,
    participants_of,
    plan_parts,
)
from zkv.core.client.transactions.parts import Commit
from zkv.core.client.transactions.reservation_calls import ReservationCalls
from zkv.core.client.write_sessions import SequenceRange
from zkv.core.link_waits import transfer_ms, wait_ms
from zkv.core.shard.atomic_batch import AtomicOperation, ReleaseLocks, batch_overhead_bytes
from zkv.core.shard.commands import MAJORITY, ConditionError, Failed
from zkv.core.shard.transactions.records import CommitShard
from zkv.errors import Conflict, Timeout, ZkvError
from zkv.ids import ShardId

RELEASE_MS: Final = 1_000  # later, the shards end the locks by themselves
LINK_MS_MAX: Final = 800  # locks count as abandoned after a second, and only a commit in parts can ask for more time
_THIN_MS: Final = 600_000  # how long the links count as thin after they have made a commit late
_LOAD_MAX: Final = 2.0  # full parts in flight
_LOAD_MIN: Final = 1 / 32  # even the smallest part counts as this share of a full one

Plan = Generator[None, None, list[list[PlannedPart]]]


class LargePart(InnerToken):
    """A part with its first sequence number. `backlog` has the unsent parts of its shard."""

    __slots__ = ("attempt", "backlog", "first", "is_release", "planned")

    def __init__(self, attempt: "_Attempt", planned: PlannedPart, first: int, backlog: "deque[LargePart]") -> None:
        super().__init__()
        self.table_id = planned.table.table
        self.attempt = attempt
        self.planned = planned
        self.first = first
        self.backlog = backlog
        self.is_release = False

    @property
    def load(self) -> float:
        """The work for a node, as a share of a full part."""
        return max(self.planned.work / limits.PART_OPERATIONS_MAX, self.planned.size / limits.PART_BYTES_MAX, _LOAD_MIN)


class _Attempt:
    """One attempt to commit a large transaction.

    `numbers` has all its sequence numbers, which stay unanswered until it ends; the last ones are for releases. `home`
    is the part that commits. `ready` has the backlogs of the shards without a part in flight. Once `error` or
    `has_failed` is set, the attempt will not be committed.
    """

    def __init__(self, commit: Commit, shards: list[list[PlannedPart]], numbers: SequenceRange, version: int) -> None:
        self.commit = commit
        self.numbers = numbers
        self.results: list[object] = [0] * len(commit.request.items)
        self.part_count = sum(map(len, shards)) + commit.request.size // limits.TIMED_PART_BYTES
        self.participants = participants_of(shards)
        self.commit_shard = CommitShard(shards[0][0].table.table, shards[0][0].start, numbers.first, version)
        self.next_number = numbers.first
        backlogs: list[deque[LargePart]] = [deque() for _ in shards]
        for backlog, parts in zip(backlogs, shards, strict=True):
            for planned in parts:
                backlog.append(LargePart(self, planned, self.next_number, backlog))
                self.next_number += len(planned.operations)
        self.home: LargePart | None = backlogs[0].popleft()  # None: it was sent
        self.ready = deque(filter(None, backlogs))
        self.in_flight: dict[LargePart, None] = {}
        self.may_lock: list[PlannedPart] = []
        self.error: ZkvError | None = None
        self.has_failed = False
        self.must_restart = True


class LargeCommits:
    """Commits the large transactions of one client. `planning` has those that are still being cut into parts.

    Two callbacks return a transaction to `Commits`: `begin_again` for a new attempt, and `probe` with the place of an
    operation whose shard is unknown.
    """

    def __init__(
        self,
        state: ClientState,
        reservations: ReservationCalls,
        begin_again: Callable[[Commit, int], None],
        probe: Callable[[Commit, int, int], None],
    ) -> None:
        self._reservations = reservations
        self._map_cache = state.map_cache
        self._endpoints = state.endpoints
        self._routing = state.routing
        self._results = state.results
        self._sessions = state.sessions
        self._begin_again = begin_again
        self._probe = probe
        self._thin_until_ms = 0
        self.planning: deque[tuple[Commit, Plan]] = deque()

    def link_ms(self, commit: Commit, shards: int) -> int:
        """Return how long the links may keep the locks of this transaction from its commit.

        Each round of parts takes one round trip to the leaders, and one from them to their followers.
        """
        request, distance_ms = commit.request, self._endpoints.distance_ms
        rounds = 1 + len(request.items) // limits.PART_OPERATIONS_MAX + int(shards * _LOAD_MIN / _LOAD_MAX)
        is_thin = request.submitted_ms < self._thin_until_ms
        bytes_ms = wait_ms(0, 0, request.size) if is_thin else transfer_ms(request.size, distance_ms)
        return min(int(2 * rounds * distance_ms) + bytes_ms, limits.PARTS_MS_MAX)

    def note_failure(self, commit: Commit, first_result: object) -> None:
        """If a commit came too late and its size can explain that, let the next ones allow for a thin link."""
        is_late = isinstance(first_result, Failed) and first_result.reason == ConditionError.ABORTED
        if is_late and wait_ms(0, 0, commit.request.size) > LINK_MS_MAX:
            self._thin_until_ms = commit.request.submitted_ms + _THIN_MS

    def begin(self, commit: Commit, now_ms: int) -> None:
        """Begin to cut the transaction into parts. `plan` continues that work, and the parts are sent after it."""
        self._plan(commit, plan_parts(commit.request.items, self._map_cache.map), now_ms)

    def plan(self, now_ms: int) -> None:
        """Cut one more slice of each transaction in `planning` into parts, and start to send the complete ones.

        A transaction that is late or too large ends with an error, and one with an unknown shard goes to `probe`.
        """
        for _ in range(len(self.planning)):
            self._plan(*self.planning.popleft(), now_ms)

    def ended(self, part: LargePart, result: object, now_ms: int) -> None:
        """Record the reply or error of a part, and then send further parts, give up, or end the transaction."""
        attempt = part.attempt
        del attempt.in_flight[part]
        if part.is_release:
            self._after_releases(attempt, now_ms)
            return
        is_home = part.first == attempt.numbers.first
        if not isinstance(result, ZkvError):
            self._store(part, *cast(tuple[Sequence[object], ReplyInfo], result), is_home=is_home)
            if is_home and not attempt.has_failed:
                self._finish(attempt, attempt.commit.request.convert(attempt.results, attempt.commit.reply))
                return
        elif is_home and result.effect != "none":  # only the commit shard knows the outcome (rule 31)
            self._finish(attempt, result)
            return
        elif not (part.must_restart and result.effect == "none" and self._cut(part, is_home=is_home)):
            attempt.error = attempt.error or result
            attempt.must_restart = attempt.must_restart and part.must_restart
        if part.backlog:
            attempt.ready.append(part.backlog)
        self._continue(attempt, now_ms)

    def _plan(self, commit: Commit, plan: Plan, now_ms: int) -> None:
        try:
            if commit.request.deadline_ms <= now_ms:
                raise Timeout("the transaction could not begin in time", effect="none")
            next(plan)
        except StopIteration as end:
            self._start(commit, end.value, now_ms)
        except UnknownShardError as unknown:
            self._probe(commit, unknown.place, now_ms)
        except ZkvError as error:
            self._results.complete(commit.request.token, error.with_traceback(None))
        else:
            self.planning.append((commit, plan))

    def _start(self, commit: Commit, shards: list[list[PlannedPart]], now_ms: int) -> None:
        count = len(commit.request.items) + min(2 * len(shards) + 64, 2 * limits.TRANSACTION_SHARDS_MAX)
        numbers = self._sessions.for_parts(count, now_ms).allot(count)
        assert self._map_cache.map is not None
        attempt = _Attempt(commit, shards, numbers, self._map_cache.map.version)
        attempt.part_count += self.link_ms(commit, len(shards)) // limits.PART_MS
        self._continue(attempt, now_ms)

    def _continue(self, attempt: _Attempt, now_ms: int) -> None:
        """Send the next parts, the commit, or the releases."""
        if attempt.commit.request.deadline_ms <= now_ms:
            attempt.error = attempt.error or Timeout("the transaction was not committed in time", effect="none")
            attempt.must_restart = False
        if attempt.error is not None or attempt.has_failed:
            if not attempt.in_flight:
                self._give_up(attempt, now_ms)
            return
        while attempt.ready and sum([part.load for part in attempt.in_flight]) < _LOAD_MAX:
            part = attempt.ready.popleft().popleft()
            attempt.may_lock.append(part.planned)
            self._send(part, now_ms)
        if not attempt.in_flight:
            assert attempt.home is not None
            home, attempt.home = attempt.home, None
            self._send(home, now_ms)

    def _store(self, part: LargePart, results: Sequence[object], reply: ReplyInfo, *, is_home: bool) -> None:
        attempt = part.attempt
        has_failed = type(results[0]) is Failed  # then all are
        attempt.has_failed, attempt.commit.reply = attempt.has_failed or has_failed, reply
        if has_failed:
            self.note_failure(attempt.commit, results[0])
        if any(results):  # those of a prepared part are mostly all 0
            for (place, _), result in zip(part.planned.operations, results, strict=True):
                attempt.results[place] = result

    def _cut(self, part: LargePart, *, is_home: bool) -> bool:
        """Replace a part that had no effect by one part for each shard that now has its keys.

        If the part cannot be divided, this changes nothing and returns False.
        """
        pieces = self._by_shards(part.planned)
        if len(pieces) < 2:
            return False
        first, parts = part.first, []
        for planned in pieces:
            parts.append(LargePart(part.attempt, planned, first, part.backlog))
            first += len(planned.operations)
        if is_home:
            part.attempt.home = parts.pop(0)
        part.backlog.extendleft(reversed(parts))
        return True

    def _by_shards(self, planned: PlannedPart) -> list[PlannedPart]:
        """Cut a part by the present shards.

        It stays whole if its table was dropped, or a range that it checks is split.
        """
        shard_map = self._map_cache.map
        info = shard_map.locate(planned.table.table, planned.start) if shard_map is not None else None
        if info is not None and (not info.end or b"" < planned.end <= info.end):
            planned.shard = info.shard
            return [planned]
        try:
            return cut_by_shards(planned, shard_map) if shard_map is not None else [planned]
        except Conflict:
            return [planned]

    def _give_up(self, attempt: _Attempt, now_ms: int) -> None:
        """Release the locks of an attempt that will never be committed, with one request for each shard.

        The caller gets the error at once. If the attempt only needs a restart, a new one follows the releases instead.
        """
        shards: dict[ShardId, PlannedPart] = {}
        for sent in attempt.may_lock if now_ms < NEVER else ():
            shards |= {planned.shard: planned for planned in self._by_shards(sent)}
        spare = range(attempt.next_number, attempt.numbers.first + attempt.numbers.unanswered)
        for number, planned in zip(spare, shards.values(), strict=False):
            release = LargePart(attempt, planned, number, deque())
            release.is_release = True
            self._send(release, now_ms)
        request = attempt.commit.request
        if attempt.has_failed:
            attempt.must_restart = False
            self._results.complete(request.token, request.convert(attempt.results, attempt.commit.reply))
        elif not attempt.must_restart:
            assert attempt.error is not None
            self._results.complete(request.token, attempt.error.with_effect("none"))
        self._after_releases(attempt, now_ms)

    def _after_releases(self, attempt: _Attempt, now_ms: int) -> None:
        """Once no release is in flight, free the attempt's numbers, and begin a new attempt if it must restart.

        The new attempt waits that long so that it does not meet the locks of this one.
        """
        if not attempt.in_flight:
            _close(attempt)
            if attempt.must_restart:
                self._begin_again(attempt.commit, now_ms)

    def _finish(self, attempt: _Attempt, result: object) -> None:
        _close(attempt)
        self._results.complete(attempt.commit.request.token, result)

    def _send(self, part: LargePart, now_ms: int) -> None:
        attempt, planned = part.attempt, part.planned
        operations: tuple[AtomicOperation, ...]
        if part.is_release:
            operations = (ReleaseLocks(planned.key, attempt.numbers.first),)
        else:
            planned.operations.sort(key=itemgetter(0))
            operations = tuple([operation for _, operation in planned.operations])
        request = PartRequest[object](WRITE, planned.table.name, MAJORITY, operations, with_reply, 0, single=False)
        request.token, request.submitted_ms, request.part_count = part, now_ms, attempt.part_count
        request.deadline_ms = attempt.commit.request.deadline_ms
        if part.is_release:
            request.deadline_ms = _release_deadline(attempt, now_ms)
        elif part.first == attempt.numbers.first:
            request.participants = attempt.participants
        else:
            request.commit_shard = attempt.commit_shard
        size = len(planned.key) if part.is_release else planned.size
        request.size = size + batch_overhead_bytes(request.commit_shard, request.participants)
        sub_request = SubRequest(request, operations, request.size)
        sub_request.sequences = SequenceRange(attempt.numbers.session, part.first, len(operations))
        sub_request.first, sub_request.alone = part.first, True
        attempt.in_flight[part] = None
        holding = attempt.commit.request.reservation
        if holding is not None and not part.is_release:
            self._reservations.announce(holding, planned.shard, attempt.numbers.session.client, part.first, now_ms)
        self._routing.place(sub_request, now_ms)


def with_reply(results: Sequence[object], reply: ReplyInfo) -> object:
    """Convert the results of a transaction's batch: keep them unchanged, and add the details of the reply."""
    return results, reply


def _release_deadline(attempt: _Attempt, now_ms: int) -> int:
    """Return the deadline of a release. If a new attempt follows, the waiting caller's deadline also applies."""
    is_awaited = attempt.must_restart and not attempt.has_failed
    return min(now_ms + RELEASE_MS, attempt.commit.request.deadline_ms if is_awaited else NEVER)


def _close(attempt: _Attempt) -> None:
    """Free the attempt's sequence numbers, and break the reference cycles between the attempt and its parts."""
    attempt.numbers.unanswered = 0
    for backlog in attempt.ready:
        backlog.clear()
    attempt.ready.clear()
    attempt.home = None
