"""Sends further requests in the first round trip of a read."""

from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any, TypeVar, cast

from zkv.core.client.request import KeyRequest, Request
from zkv.core.client.steps import Together
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.transaction_scans import Searching
from zkv.errors import ZkvError

T = TypeVar("T")
Judge = Callable[[list[Any]], Steps[None]]


def with_first_request(steps: Steps[T], added: Sequence[Request[Any]], judge: Judge) -> Steps[T]:
    """Run the steps, and send `added` just before their first request. `judge` gets these answers, and can raise."""
    with closing(steps):
        try:
            request = next(steps)
        except StopIteration as end:
            yield from _exchange(Together([]), added, judge)
            return cast(T, end.value)
        answer = yield from _exchange(request, added, judge)
        while True:
            try:
                request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
            except StopIteration as last:
                return cast(T, last.value)
            try:
                answer = yield request
            except ZkvError as error:
                answer = error


def _exchange(request: Request[Any], added: Sequence[Request[Any]], judge: Judge) -> Steps[Any]:
    """Send the request with the added ones, or after them if it is no read of keys. Returns its own answer."""
    inner = request.request if isinstance(request, Searching) else request
    own = inner.requests if isinstance(inner, Together) else [inner] if isinstance(inner, KeyRequest) else []
    joined = Together([*added, *own])
    answers = yield Searching(joined, request.filter) if isinstance(request, Searching) else joined
    for answer in answers[: len(added)]:
        if isinstance(answer, ZkvError):
            raise answer
    yield from judge(answers[: len(added)])
    if isinstance(inner, Together):
        return answers[len(added) :]
    return answers[-1] if own else (yield request)
