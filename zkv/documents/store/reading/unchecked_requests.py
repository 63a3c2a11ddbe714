"""Requests that are no part of a read: neither its moment nor its transaction checks their answers."""

from collections.abc import Callable
from typing import Any, TypeVar, cast

from zkv.core.client.request import Request
from zkv.core.client.steps import result_of
from zkv.documents.store.layout.requests import Steps
from zkv.errors import ZkvError

T = TypeVar("T")


class Probing(Request[Any]):
    """A request whose answer only chooses a plan. A transaction or `without_probing` sends it."""

    __slots__ = ("request",)

    def __init__(self, request: Request[Any]) -> None:
        super().__init__()
        self.request = request


def without_probing(steps: Steps[T]) -> Steps[T]:
    """Do steps that can yield Probing."""
    return with_requests(steps, lambda request: request.request if type(request) is Probing else request)


def with_requests(steps: Steps[T], change: Callable[[Any], Any]) -> Steps[T]:
    """Do the steps with other requests in place of theirs."""
    return with_answers(steps, lambda request: result_of(change(request)))


def with_answers(steps: Steps[T], answer_to: Callable[[Any], Steps[Any]]) -> Steps[T]:
    """Do the steps, and answer each of their requests by further steps. They get a ZkvError of those as their own."""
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
