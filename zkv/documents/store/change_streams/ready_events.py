"""Gives the events of a change stream their times, runs them through its pipeline, and queues the results.

Programs continue one increment after the time of their last event. Between two commit times, there is no room for a
time of each event. So only the last one that a stream shows of a commit gets its own, which proves that the program has
them all. The events of a driver's transaction share one time, as in MongoDB.
"""

from collections import deque
from collections.abc import Iterable
from typing import NamedTuple, cast

from zkv.documents.aggregation.stage import Chain
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.change_streams.options import FINAL, history_lost
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.changes.cluster_time import OF_LAST_EVENT, first_needed, marked, stamp_of, timestamp_of
from zkv.documents.store.layout.bson_codec import Document, encode_result


class _Held(NamedTuple):
    event: Document
    content: bytes
    token: ResumeToken


class ReadyEvents:
    """The encoded events that wait for the next batch. `size` counts their bytes, and `len` their number.

    Neither counts `_held`, the latest event of a commit, which waits until it is known whether another one follows.
    `_count` events of the commit with the time `_time` have passed the pipeline. If the time `start` lies within a
    commit, its earlier events are left out.
    """

    def __init__(self, pipeline: Chain, start: ResumeToken) -> None:
        self.size = 0
        self._pipeline = pipeline
        self.start = start.time
        self._queue: deque[tuple[bytes, ResumeToken]] = deque()
        self._held: _Held | None = None
        self._time, self._count = start.time, start.passed

    def __len__(self) -> int:
        return len(self._queue)

    def add(self, event: Document, token: ResumeToken, *, may_be_marked: bool) -> None:
        """Take the next event. If it `may_be_marked`, the caller must call `end_commits_before` afterwards.

        Raises DocumentError if the stream begins after one of several events with the same time.
        """
        content, time = self._result_of(event), stamp_of(event["clusterTime"])
        if content is None:
            return
        self.end_commits_before(time)
        self.release()
        self._time, self._count = time, self._count + 1 if time == self._time else 1
        if self._count > 1 and self._is_before_start(time) and self.start == time + 1:
            raise history_lost(
                "several events have the time before this one, and it is unknown which of them the program has got; "
                "use a resume token, or do not add 1 to the time, which repeats these events"
            )
        self._held = _Held(event, content, token)
        if not may_be_marked:
            self.release()

    def end_commits_before(self, time: int) -> None:
        """Note that only the commit with this time can have further events."""
        if self._held is None or time == self._time:
            return
        if self._count > 1:
            event = self._held.event | {"clusterTime": timestamp_of(marked(self._time, OF_LAST_EVENT))}
            content = self._result_of(event)
            self._held = None if content is None else _Held(event, content, self._held.token)
        self.release()

    def release(self) -> None:
        """Queue the held event with the time that it has."""
        held, self._held = self._held, None
        if held is not None and not self._is_before_start(stamp_of(held.event["clusterTime"])):
            self._queue.append((held.content, held.token))
            self.size += len(held.content)

    def take(self, count: int, byte_limit: int) -> list[tuple[bytes, ResumeToken]]:
        """Remove up to `count` events, each with its token. Only a single event can exceed `byte_limit`."""
        batch: list[tuple[bytes, ResumeToken]] = []
        least = self.size - byte_limit
        while self._queue and len(batch) < count and (not batch or self.size - len(self._queue[0][0]) >= least):
            batch.append(self._queue.popleft())
            self.size -= len(batch[-1][0])
        return batch

    def _is_before_start(self, time: int) -> bool:
        return time < self.start and time == first_needed(self.start)

    def _result_of(self, event: Document) -> bytes | None:
        """Return None if the pipeline leaves the event out. Its stages never wait, and never add a document."""
        for result in cast(Iterable[Document], self._pipeline.feed([event])):
            if result.get("_id") != event["_id"]:
                what = "Encountered an event whose _id field, which contains the resume token, was modified by"
                raise DocumentError(f"{what} the pipeline", Code.ChangeStreamFatalError, details=FINAL)
            return encode_result(result)
        return None
