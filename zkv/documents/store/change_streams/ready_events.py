"""Runs the events of a change stream through its pipeline, and queues the results for the next batch."""

from collections import deque
from collections.abc import Iterable
from typing import cast

from zkv.documents.aggregation.stage import Chain
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.change_streams.options import FINAL, history_lost
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.changes.cluster_time import stamp_of
from zkv.documents.store.layout.bson_codec import Document, encode_result


class ReadyEvents:
    """The encoded events that wait for the next batch. `size` counts their bytes, and `len` their number.

    Programs continue one increment after the time of their last event, but all events of a commit have one time. So a
    stream can begin there only if it shows a single event of that commit: the one that the program has got.
    """

    def __init__(self, pipeline: Chain, start: int) -> None:
        self.size = 0
        self.start = start
        self._pipeline = pipeline
        self._queue: deque[tuple[bytes, ResumeToken]] = deque()
        self._has_skipped = False

    def __len__(self) -> int:
        return len(self._queue)

    def add(self, event: Document, token: ResumeToken) -> None:
        """Take the next event. Raises DocumentError if the stream begins after one of several with the same time."""
        identity, is_before_start = event["_id"], stamp_of(event["clusterTime"]) + 1 == self.start
        for result in cast(Iterable[Document], self._pipeline.feed([event])):  # these stages never wait
            if result.get("_id") != identity:
                what = "Encountered an event whose _id field, which contains the resume token, was modified by"
                raise DocumentError(f"{what} the pipeline", Code.ChangeStreamFatalError, details=FINAL)
            if not is_before_start:
                self._queue.append((content := encode_result(result), token))
                self.size += len(content)
            elif self._has_skipped:
                raise history_lost(
                    "several events have the time before this one, and the program may lack some of them; use a "
                    "resume token, or begin at their own time to repeat them, or 2 increments after it to skip them"
                )
            self._has_skipped |= is_before_start

    def take(self, count: int, byte_limit: int) -> list[tuple[bytes, ResumeToken]]:
        """Remove up to `count` events, each with its token. Only a single event can exceed `byte_limit`."""
        batch: list[tuple[bytes, ResumeToken]] = []
        least = self.size - byte_limit
        while self._queue and len(batch) < count and (not batch or self.size - len(self._queue[0][0]) >= least):
            batch.append(self._queue.popleft())
            self.size -= len(batch[-1][0])
        return batch
