"""Runs the steps of an operation, and replaces or answers the requests that they yield.

A replacement can be any object, such as a wrapper that an outer interception unwraps. Compiled code would refuse one
that is no `Request`. So this module stays interpreted: it must define no heir of a compiled class, and pass no
replacement to a compiled function.
"""

from collections.abc import Callable
from typing import Any, cast

from zkv.documents.store.layout.requests import Steps
from zkv.errors import ZkvError


def with_requests[T](steps: Steps[T], change: Callable[[Any], Any]) -> Steps[T]:
    """Run the steps, and send `change(request)` in place of each request that they yield."""
    return with_answers(steps, lambda request: _send(change(request)))


def with_answers[T](steps: Steps[T], answer_to: Callable[[Any], Steps[Any]]) -> Steps[T]:
    """Run the steps, and answer each of their requests by running `answer_to(request)`.

    A ZkvError of `answer_to` is thrown into the steps, as if their own request had failed.
    """
    answer: Any = None
    while True:
        try:
            request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
        except StopIteration as end:
            return cast(T, end.value)
        try:
            answer = yield from answer_to(request)
        except ZkvError as error:
            answer = error


def _send(request: Any) -> Steps[Any]:
    return (yield request)
