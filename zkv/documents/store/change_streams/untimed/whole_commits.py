"""Moves the start of a change stream so that all steps of each commit lie on the same side of it.

A stream orders its events by following the steps of commits: see `transaction_order`. If it had only some steps of one,
it could return the deletion of an `_id` after its next insert.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.shard.changefeed.records import position_of
from zkv.documents.meter import each, tick
from zkv.documents.store.changes.transaction_steps import Step
from zkv.documents.store.layout.keys import SLASH, key_group_of


@dataclass(slots=True)
class _Span:
    """A step that begins with the row under `key`. Its rows lie between the positions `start` and `end` of a bucket."""

    step: Step
    key: bytes
    bucket: bytes
    start: bytes
    end: bytes


class SeenSteps:
    """The steps in some consecutive changes. The methods name each bucket by its key group with the delimiter."""

    def __init__(self) -> None:
        self._by_commit: dict[int, list[_Span]] = {}
        self._by_bucket: dict[bytes, list[_Span]] = {}
        self._open: dict[bytes, _Span] = {}  # by the key of the last row, until that has come

    @property
    def commits(self) -> list[int]:
        """The numbers of the commits with a step so far."""
        return list(self._by_commit)

    def add(self, change: Change, step: Step | None) -> None:
        """Take the next change, and the step that begins with it, if any."""
        after = position_of(change.version + 1)
        if step is not None:
            span = _Span(step, change.key, key_group_of(change.key) + SLASH, position_of(change.version), after)
            self._by_commit.setdefault(step.commit, []).append(span)
            self._by_bucket.setdefault(span.bucket, []).append(span)
            self._open[span.bucket + step.last] = span
        if change.key in self._open:
            self._open.pop(change.key).end = after

    def incomplete(self, commits: Sequence[int], *, is_own: bool) -> list[int]:
        """Return those of the commits that lack a step. With `is_own`, only the steps in one collection count."""
        found = []
        for commit in each(commits):
            spans, linked = self._by_commit[commit], set[bytes]()
            for step in (span.step for span in each(spans)):
                linked.update((step.own_first, step.own_following) if is_own else (step.first, step.following))
            if linked - {b"", *(span.key for span in spans)}:
                found.append(commit)
        return found

    def start_after(self, commits: Iterable[int]) -> dict[bytes, bytes]:
        """Return the earliest positions after these commits that divide no other commit."""
        positions: dict[bytes, bytes] = {}
        ahead = {bucket: deque(spans) for bucket, spans in self._by_bucket.items()}
        pending, unvisited = list(commits), dict(self._by_commit)
        while pending:
            tick()
            for span in unvisited.pop(pending.pop(), ()):
                positions[span.bucket] = max(span.end, positions.get(span.bucket, b""))
                others = ahead[span.bucket]
                while others and others[0].start <= span.start:
                    pending.append(others.popleft().step.commit)
        return positions
