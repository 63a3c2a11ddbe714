"""Operations that need several requests, as generators. Both clients run them, so each is written once.

An operation yields a request. Its runner sends it the result, or raises the ZkvError at the `yield`.
"""

from collections.abc import Generator, Sequence
from typing import Any, TypeAlias, TypeVar

from zkv.core.client.request import Request

T = TypeVar("T")
Steps: TypeAlias = Generator[Request[Any], Any, T]


class Together(Request[Any]):
    """A step that sends independent requests at once. Its result lists the result or ZkvError of each."""

    __slots__ = ("requests",)

    def __init__(self, requests: Sequence[Request[Any]]) -> None:
        super().__init__()
        self.requests = requests


class TimeLimited(Request[Any]):
    """A step with its own timeout: for a request that waits for a change, or whose caller has another way.

    `request` can be a `Together`. If an asyncio caller is cancelled during the step, `if_cancelled` is sent as by
    `Unawaited`.
    """

    __slots__ = ("if_cancelled", "request", "timeout_s")

    def __init__(self, request: Request[Any], timeout_s: float, if_cancelled: Request[Any] | None = None) -> None:
        super().__init__()
        self.request = request
        self.timeout_s = timeout_s
        self.if_cancelled = if_cancelled


class Unawaited(Request[None]):
    """A step that sends a request and continues at once. The result or error of the request is ignored."""

    __slots__ = ("request",)

    def __init__(self, request: Request[Any]) -> None:
        super().__init__()
        self.request = request


class Pause(Request[None]):
    """A step that sends nothing, and lets the operation continue after `pause_s`."""

    __slots__ = ("pause_s",)

    def __init__(self, pause_s: float) -> None:
        super().__init__()
        self.pause_s = pause_s


class Awaited:
    """The token with which a blocking runner submits a step's requests. It tells the client that the caller only waits.

    The client may then run all `requests` in the calling thread as soon as it gets the first one. It keeps what it has
    for the others in `outcomes`.
    """

    __slots__ = ("outcomes", "requests")

    def __init__(self, requests: Sequence[Request[Any]]) -> None:
        self.requests = requests
        self.outcomes: dict[Request[Any], object] | None = None


def mark_awaited(requests: Sequence[Request[Any]]) -> None:
    """Give these requests a common Awaited."""
    awaited = Awaited(requests)
    for request in requests:
        if not request.deadline_ms:  # the router needs the token of a request that was submitted before
            request.token = awaited


def result_of[T](request: Request[T]) -> Steps[T]:
    """Send one request and return its result. `yield from` this is like `yield request`, but has a known type."""
    result: T = yield request
    return result
