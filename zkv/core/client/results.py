"""Results on their way to the callers. A batch ends when all of its parts have ended."""

from collections.abc import Sequence
from typing import cast

from zkv.core.client.attempts import Attempt, SubRequest
from zkv.core.client.operations import keys_of
from zkv.core.client.request import WRITE, InnerToken, KeyRequest, ReplyInfo, SharedBatch
from zkv.core.client.retry_policy import batch_error
from zkv.errors import ZkvError

Finished = tuple[object, object]  # (token, result or ZkvError)


class Results:
    """Counts unfinished requests and collects the results of finished ones.

    Each part and each request ends exactly once. The results for callers wait in `finished`. Those of the router's own
    steps wait in `inner` and `polls`, and are not counted in `awaited`.
    """

    def __init__(self) -> None:
        self.finished: list[Finished] = []
        self.awaited = 0  # requests submitted and not finished
        self.inner: list[tuple[InnerToken, object]] = []  # results of the steps of transactions
        self.polls: list[tuple[InnerToken, object]] = []  # results of the requests of changefeeds

    def group_done(
        self, attempt: Attempt, results: Sequence[object], reply: ReplyInfo, times: dict[int, int] | None = None
    ) -> None:
        """End each live part of an answered attempt with its share of `results` and of the commit `times`."""
        position = 0
        finished = self.finished
        for part, count in attempt.spans:
            start, position = position, position + count
            if part.done or len(part.items) != count:
                continue
            part.done = True
            if part.sequences is not None:
                part.sequences.unanswered -= count
                if times:
                    reply = ReplyInfo(reply.shard, reply.node, reply.holders, time=times.get(part.first, 0))
            request = part.request
            if request.single:
                self.awaited -= 1
                finished.append((request.token, request.convert(results[start], reply)))
            elif request.is_atomic and not request.is_separate:
                self.complete(request.token, request.convert(results[start:position], reply))
            else:
                converted = cast(Sequence[object], request.convert(results[start:position], reply))
                self._add(request, part, converted)

    def part_done(self, part: SubRequest, result: object) -> None:
        """End the part with this result or error for each of its items, unless it has ended already.

        The request ends too if this was its last part.
        """
        if part.done:
            return
        part.done = True
        if part.sequences is not None:
            part.sequences.unanswered -= len(part.items)
        if part.request.single or (part.request.is_atomic and not part.request.is_separate):
            self.complete(part.request.token, result)
        else:
            self._add(part.request, part, [result] * len(part.items))

    def items_done(self, part: SubRequest, results: Sequence[object]) -> None:
        """End one part of a read with `results`, which are already converted for the caller, one for each item.

        A single or atomic request has only one result.
        """
        if part.request.single or part.request.is_atomic:
            self.part_done(part, results[0])
        elif not part.done:
            part.done = True
            self._add(part.request, part, results)

    def complete(self, token: object, result: object) -> None:
        """End the request with this token: queue its result or error for the caller, or for the router's own step."""
        if isinstance(token, InnerToken):
            (self.polls if token.is_poll else self.inner).append((token, result))
            return
        self.awaited -= 1
        self.finished.append((token, result))

    def _add(self, request: KeyRequest[object], part: SubRequest, results: Sequence[object]) -> None:
        request.results.update(zip(keys_of(request.kind, part.items), results, strict=True))
        request.remaining -= len(results)
        if not request.remaining:
            self.complete(request.token, _batch_result(request, in_order=part.items is request.items))
        elif isinstance(request, SharedBatch):
            request.on_progress()


def _batch_result(request: KeyRequest[object], *, in_order: bool) -> dict[bytes, object] | ZkvError:
    """Return the results by key in the order of the caller's items, or one error for the batch if a key failed."""
    results = request.results
    if not in_order:
        results = {key: results[key] for key in keys_of(request.kind, request.items)}
    return batch_error(results, writes=request.kind == WRITE) or results
