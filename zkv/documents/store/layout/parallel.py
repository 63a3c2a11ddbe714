"""Runs several operations on documents, either one after the other or with their requests sent together.

Only some callers of the store can send requests together: see `runs_together` of DocumentStore.
"""

import struct
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, Protocol

from zkv.core.client.request import Request
from zkv.core.client.steps import Steps, Together
from zkv.documents.errors import Code, DocumentError
from zkv.errors import ZkvError

# The user of one database can store any bytes in its collections. That must not stop the work for other databases.
OF_MALFORMED_ROWS: Final = (
    ArithmeticError,
    AttributeError,
    LookupError,
    RecursionError,
    TypeError,
    ValueError,
    struct.error,
)


def at_once[T](run: Callable[[], T]) -> Steps[T]:
    """Wrap a computation as an operation without requests, so that its runner limits its time and memory."""
    return run()
    yield  # a generator, as all steps are


class RunAll(Protocol):
    """Runs operations and returns their results in order."""

    def __call__[T](self, operations: Sequence[Steps[T]]) -> Steps[list[T]]: ...


def one_by_one[T](operations: Sequence[Steps[T]]) -> Steps[list[T]]:
    """Run operations one after the other, and return their results in order. The first error ends the run."""
    results: list[T] = []
    for operation in operations:
        results.append((yield from operation))
    return results


def together[T](operations: Sequence[Steps[T]]) -> Steps[list[T]]:
    """Run operations at once, and return their results in order. Each round sends their next requests together.

    An error that one operation does not catch ends the run, and leaves the others unfinished.
    """
    if len(operations) == 1:
        return [(yield from operations[0])]
    results: dict[int, T] = {}
    next_requests: dict[int, Request[Any]] = {}

    def advance(place: int, resume: Callable[[], Request[Any]]) -> None:
        try:
            next_requests[place] = resume()
        except StopIteration as end:
            results[place] = end.value

    for place, operation in enumerate(operations):
        advance(place, operation.__next__)
    while next_requests:
        sent = dict(next_requests)
        next_requests.clear()
        answers = yield from _send(list(sent.values()))
        for place, answer in zip(sent, answers, strict=True):
            operation = operations[place]
            resume = operation.throw if isinstance(answer, ZkvError) else operation.send
            advance(place, partial(resume, answer))
    return [results[place] for place in range(len(operations))]


def _send(wanted: Sequence[Request[Any]]) -> Steps[list[Any]]:
    """Send requests together, and return their answers. A nested `Together` gets a list of answers."""
    flat = [one for request in wanted for one in (request.requests if isinstance(request, Together) else [request])]
    answers = iter((yield Together(flat)))
    return [
        [next(answers) for _ in request.requests] if isinstance(request, Together) else next(answers)
        for request in wanted
    ]


def each[T](operations: Sequence[Steps[T]]) -> Steps[list[T]]:
    """Run all operations in sequence, even if some fail. Then raise the first ZkvError, or return the results."""
    results: list[T] = []
    errors: list[ZkvError] = []
    for operation in operations:
        try:
            results.append((yield from operation))
        except ZkvError as error:
            errors.append(error)
        except OF_MALFORMED_ROWS as error:
            errors.append(DocumentError(f"a collection may have a malformed row: {error!r}", Code.InternalError))
            errors[-1].__cause__ = error
    if errors:
        raise errors[0]
    return results
