"""Marks requests whose answers need no consistency check.

The probes of the planner only choose a plan. So neither `at_one_moment` nor a transaction has to check their answers.
"""

from typing import Any

from zkv.core.client.request import Request
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.intercepted_requests import with_requests


class Probing(Request[Any]):
    """Wraps a request whose answer only chooses a plan. A transaction or `without_probing` unwraps and sends it."""

    __slots__ = ("request",)

    def __init__(self, request: Request[Any]) -> None:
        super().__init__()
        self.request = request


def without_checks[T](steps: Steps[T]) -> Steps[T]:
    """Run steps of the client's own store amid an operation of a transaction, which neither checks nor buffers them."""
    return with_requests(steps, Probing)


def without_probing[T](steps: Steps[T]) -> Steps[T]:
    """Run the steps, and send each `Probing` that they yield as the ordinary request inside it."""
    return with_requests(steps, lambda request: request.request if type(request) is Probing else request)
