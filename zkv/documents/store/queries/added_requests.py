"""Sends the guards of a read in its first round trip, and makes sure that they were empty at the time of its request.

The requests of a round trip have no order. A document that is rewritten between the read's own request and a guard, to
either form, can be in neither answer. So unless the stamps of the replies show one moment, the guards are sent again,
and so is that request if no guard preceded it.
"""

from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from typing import Any, cast

from zkv.core.client.request import SCAN, KeyRequest, Request
from zkv.core.client.steps import Together
from zkv.core.client.transactions.read_moment import Replies
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.read_consistency import request_for
from zkv.documents.store.reading.transaction_scans import Searching
from zkv.documents.store.sources.dropped_collection_checks import NeedsOtherPlan
from zkv.errors import ZkvError

Judge = Callable[[list[Any]], Steps[None]]


def with_guards[T](
    steps: Steps[T],
    guards: Sequence[KeyRequest[Any]],
    judge: Judge,
    needs_order: Callable[[], bool],
    *,
    stamps: bool,
    may_be_late: bool,
) -> Steps[T]:
    """Run the steps, and send the `guards` with their first request. `judge` gets these answers, and can raise.

    As soon as `needs_order`, the guards are repeated with the next request. If they `may_be_late`, so is the first
    request, which raises NeedsOtherPlan if its answer differs. `stamps` says that one shard may get all requests, so
    its stamps can save that repetition.
    """
    with closing(steps):
        try:
            request = next(steps)
        except StopIteration as end:
            yield from _exchange(Together([]), guards, judge)
            return cast(T, end.value)
        unsure, replies = _reads_in(request), Replies()
        for one in (*guards, *unsure) if stamps else ():
            replies.to(one)
        answer = yield from _exchange(request, guards, judge)
        if stamps and replies.are_of_one_moment:
            unsure = ()
        elif unsure:
            first = answer if isinstance(request, Together) else [answer]
            unsure = [*guards, *unsure] if may_be_late else guards
            judge = partial(_judge_again, judge, len(guards), first if may_be_late else [])
        while True:
            try:
                request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
            except StopIteration as last:
                result: T = last.value
                break
            if unsure and needs_order():
                answer = yield from _exchange(request, _copies(unsure), judge)
                unsure = ()
                continue
            try:
                answer = yield request
            except ZkvError as error:
                answer = error
    if unsure and needs_order():
        yield from _exchange(Together([]), _copies(unsure), judge)
    return result


def _reads_in(request: Request[Any]) -> Sequence[Any]:
    if isinstance(request, Together):
        return request.requests
    return [request] if isinstance(request, KeyRequest) else []


def _copies(reads: Sequence[Any]) -> list[Request[Any]]:
    return [request_for(one.items[0] if one.kind == SCAN else one.items) for one in reads]


def _judge_again(judge: Judge, guards: int, first: list[Any], answers: list[Any]) -> Steps[None]:
    yield from judge(answers[:guards])
    if answers[guards:] != first:
        raise NeedsOtherPlan


def _exchange(request: Request[Any], added: Sequence[Request[Any]], judge: Judge) -> Steps[Any]:
    """Send the request with the added ones, or after them if it is no read of keys. Returns its own answer."""
    inner = request.request if isinstance(request, Searching) else request
    own = _reads_in(inner)
    joined = Together([*added, *own])
    answers = yield Searching(joined, request.filter) if isinstance(request, Searching) else joined
    for answer in answers[: len(added)]:
        if isinstance(answer, ZkvError):
            raise answer
    yield from judge(answers[: len(added)])
    if isinstance(inner, Together):
        return answers[len(added) :]
    return answers[-1] if own else (yield request)
