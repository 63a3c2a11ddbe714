"""Marks requests whose answers need no consistency check, and intercepts the requests of an operation.

The probes of the planner only choose a plan. So neither `at_one_moment` nor a transaction has to check their answers.
"""

from collections.abc import Callable
from typing import Any, TypeVar, cast

from zkv.core.client.request import Request
from zkv.core.client.steps import result_of
from zkv.documents.store.layout.requests import Steps
from zkv.errors import ZkvError

T = TypeVar("T")


class Probing(Request[Any]):
    """Wraps a request whose answer only chooses a plan. A transaction or `without_probing` unwraps and sends it."""

    __slots__ = ("request",)

    def __init__(self, request: Request[Any]) -> None:
        super().__init__()
        self.request = request


def without_probing(steps: Steps[T]) -> Steps[T]:
    """Run the steps, and send each `Probing` that they yield as the ordinary request inside it."""
    return with_requests(steps, lambda request: request.request if type(request) is Probing else request)


def with_requests(steps: Steps[T], change: Callable[[Any], Any]) -> Steps[T]:
    """Run the steps, and send `change(request)` in place of each request that they yield."""
    return with_answers(steps, lambda request: result_of(change(request)))


def with_answers(steps: Steps[T], answer_to: Callable[[Any], Steps[Any]]) -> Steps[T]:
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
