"""Runs the uploads, downloads and long batches of one router, so that its callers see only whole values and batches.

The timeout of a request applies to each step of its transfer. After a Pause, a transfer continues in the next turn.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, cast

from zkv.core.client.attempts import NEVER, SubRequest
from zkv.core.client.large_values.uploads import Upload
from zkv.core.client.large_values.whole_reads import read_part, read_snapshot_page
from zkv.core.client.large_values.whole_writes import Write, write_in_pieces
from zkv.core.client.long_batches import in_rounds
from zkv.core.client.request import KeyRequest, LongBatch, Request
from zkv.core.client.state import ClientState
from zkv.core.client.steps import Pause, Steps, Together
from zkv.errors import Timeout, ZkvError

Submit = Callable[[Request[object], object, int, int], None]  # `Router.submit`


class _Transfer:
    """One running operation. `answers` collects the results of its present step, and `done` gets its outcome."""

    __slots__ = ("answers", "done", "is_together", "steps", "timeout_ms", "unanswered")

    def __init__(self, steps: Steps[Any], done: Callable[[Any], None], timeout_ms: int) -> None:
        self.steps = steps
        self.done = done
        self.timeout_ms = timeout_ms
        self.answers: list[object] = [None]
        self.unanswered = 0
        self.is_together = False


class _Token:
    """Identifies one request of a step."""

    __slots__ = ("place", "transfer")

    def __init__(self, transfer: _Transfer, place: int) -> None:
        self.transfer = transfer
        self.place = place


class Transfers:
    """Runs the operations of several requests that the router itself performs for a caller's single request.

    `running` counts them. `until_ms` is the latest deadline of any step, which can lie after the caller's own.
    """

    def __init__(self, state: ClientState) -> None:
        self.running = 0
        self.until_ms = 0
        self._results = state.results
        self._reads = state.reads_in_pieces
        self._cache = state.cache
        self._ready: list[_Transfer] = []
        self._paused: list[_Transfer] = []
        self._now_ms = 0

    def write(self, request: Write, now_ms: int) -> None:
        """Start a transfer that uploads the large values of a write, and then sends the write with their headers.

        `request.token` gets the result. After a failure, the uploaded pieces are discarded.
        """
        unfinished: list[Upload] = []
        timeout_ms = request.deadline_ms - now_ms

        def done(result: object) -> None:
            self._results.complete(request.token, result)
            for upload in unfinished:
                self._start(upload.discard(), _ignore, timeout_ms)

        self._start(write_in_pieces(request, unfinished), done, timeout_ms)

    def send_batch(self, batch: LongBatch[object], now_ms: int) -> None:
        """Start a transfer that sends a long batch in rounds. `batch.token` gets the result."""
        steps = in_rounds(batch, partial(self._cached, now_ms))
        self._start(steps, partial(self._complete, batch), batch.deadline_ms - now_ms)

    def next_ms(self) -> int:
        """When `advance` is due, if no reply arrives before."""
        return 0 if self._ready or self._reads else self._now_ms + 1 if self._paused else NEVER

    def take_answers(self) -> None:
        """Move the results of the transfers' own requests from the finished requests into their transfers.

        So no caller gets them. A transfer whose step has all its results becomes ready for `advance`.
        """
        finished, self._results.finished = self._results.finished, []
        for token, result in finished:
            if not isinstance(token, _Token):
                self._results.finished.append((token, result))
                continue
            token.transfer.answers[token.place] = result
            token.transfer.unanswered -= 1
            if not token.transfer.unanswered:
                self._ready.append(token.transfer)

    def advance(self, submit: Submit, now_ms: int) -> None:
        """Start the reads that have met a large value, and continue each transfer whose step has ended."""
        for read, timeout_ms in self._reads:
            if isinstance(read, SubRequest):
                self._start(read_part(read), partial(self._part_read, read), timeout_ms)
            else:
                self._start(read_snapshot_page(read), partial(self._complete, read), timeout_ms)
        self._reads.clear()
        if self._paused:
            self._ready += self._paused
            self._paused = []
        while self.running:
            self._now_ms = now_ms
            self.take_answers()
            ready, self._ready = self._ready, []
            if not ready:
                return
            for transfer in ready:
                self._continue(transfer, submit, now_ms)

    def _start(self, steps: Steps[Any], done: Callable[[Any], None], timeout_ms: int) -> None:
        self.running += 1
        self._ready.append(_Transfer(steps, done, timeout_ms))

    def _continue(self, transfer: _Transfer, submit: Submit, now_ms: int) -> None:
        answer = transfer.answers if transfer.is_together else transfer.answers[0]
        try:
            step = transfer.steps.throw(answer) if isinstance(answer, ZkvError) else transfer.steps.send(answer)
        except (StopIteration, ZkvError) as end:
            self.running -= 1
            transfer.done(end.value if isinstance(end, StopIteration) else end)
            return
        transfer.is_together = isinstance(step, Together)
        requests = step.requests if isinstance(step, Together) else [step]
        if isinstance(step, Pause):
            transfer.answers = [None]
            self.until_ms = max(self.until_ms, now_ms + transfer.timeout_ms)
            (self._paused if now_ms < NEVER else self._ready).append(transfer)
            return
        if now_ms >= NEVER:
            transfer.answers = [Timeout("the client was closed") for _ in requests]
            self._ready.append(transfer)
            return
        transfer.answers, transfer.unanswered = [None] * len(requests), len(requests)
        self.until_ms = max(self.until_ms, now_ms + transfer.timeout_ms)
        for place, request in enumerate(requests):
            submit(request, _Token(transfer, place), now_ms + transfer.timeout_ms, now_ms)

    def _cached(self, submitted_ms: int, request: KeyRequest[Any]) -> object:
        """Look up a read in the cache. The time is at least that of the call, which the turn's clock can precede."""
        return self._cache.answer(request, max(self._now_ms, submitted_ms))

    def _part_read(self, part: SubRequest, results: object) -> None:
        if isinstance(results, ZkvError):
            self._results.part_done(part, results)
        else:
            self._results.items_done(part, cast(list[object], results))

    def _complete(self, request: Request[object], result: object) -> None:
        self._results.complete(request.token, result)


def _ignore(result: object) -> None:
    pass
