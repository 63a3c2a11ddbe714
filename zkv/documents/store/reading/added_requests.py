"""Sends the guards of a read in its first round trip, and makes sure that none of them counts if it came too late.

The requests of a round trip have no order. A document that is rewritten after the read's own request and before a guard
would be in neither answer. So unless the stamps of the replies show one moment, that request is sent again.
"""

from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from typing import Any, TypeVar, cast

from zkv.core.client.request import SCAN, KeyRequest, Request
from zkv.core.client.steps import Together
from zkv.core.client.transactions.read_moment import Replies
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.read_consistency import request_for
from zkv.documents.store.reading.transaction_scans import Searching
from zkv.documents.store.sources.dropped_collection_checks import NeedsOtherPlan
from zkv.errors import ZkvError

T = TypeVar("T")
Judge = Callable[[list[Any]], Steps[None]]


def with_guards(
    steps: Steps[T], guards: Sequence[KeyRequest[Any]], judge: Judge, needs_order: Callable[[], bool], *, stamps: bool
) -> Steps[T]:
    """Run the steps, and send the `guards` with their first request. `judge` gets these answers, and can raise.

    As soon as `needs_order`, the first request is repeated with the next one. Raises NeedsOtherPlan if its answer
    differs. `stamps` says that one shard may get all requests, so its stamps can save that repetition.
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
        compare = partial(_require_same, answer if isinstance(request, Together) else [answer])
        while True:
            try:
                request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
            except StopIteration as last:
                result: T = last.value
                break
            if unsure and needs_order():
                answer = yield from _exchange(request, _copies(unsure), compare)
                unsure = ()
                continue
            try:
                answer = yield request
            except ZkvError as error:
                answer = error
    if unsure and needs_order():
        yield from _exchange(Together([]), _copies(unsure), compare)
    return result


def _reads_in(request: Request[Any]) -> Sequence[Any]:
    if isinstance(request, Together):
        return request.requests
    return [request] if isinstance(request, KeyRequest) else []


def _copies(reads: Sequence[Any]) -> list[Request[Any]]:
    return [request_for(one.items[0] if one.kind == SCAN else one.items) for one in reads]


def _require_same(first: list[Any], second: list[Any]) -> Steps[None]:
    if first != second:
        raise NeedsOtherPlan
    yield from ()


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
