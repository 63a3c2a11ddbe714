"""Calls that need several requests, as generators. Both clients run them, so each such call is written once."""

from collections.abc import Generator, Sequence
from typing import NamedTuple, TypeVar, cast

from zkv.core.client.request import Request
from zkv.errors import ZkvError

T = TypeVar("T")


class Step(NamedTuple):
    """Requests to send together. The generator gets the result or error of each. `timeout_s` None: the caller's."""

    requests: Sequence[Request[object]]
    timeout_s: float | None = None


Steps = Generator[Step, Sequence[object], T]


def result_of(request: Request[T], timeout_s: float | None = None) -> Steps[T]:
    """Send one request. Returns its result, or raises its error."""
    (result,) = yield Step([request], timeout_s)
    if isinstance(result, ZkvError):
        raise result
    return cast(T, result)
