"""Operations that a test runs request by request, so that others can come in between."""

from typing import Any

from tests.documents.store.shop import Shop
from zkv.core.client.request import Request
from zkv.documents.store.layout.requests import Steps
from zkv.errors import ZkvError


class Paused:
    """An operation before its next request. `result`: what it has returned, or its ZkvError."""

    def __init__(self, shop: Shop, steps: Steps[Any]) -> None:
        self.request: Request[Any] | None = None
        self.result: Any = None
        self._shop = shop
        self._steps = steps
        self.resume(None)

    def advance(self, requests: int = 1) -> "Paused":
        """Answer so many requests at most."""
        while requests and self.request is not None:
            requests -= 1
            try:
                answer = self._shop.memory.ask(self.request)
            except ZkvError as error:
                answer = error
            self.resume(answer)
        return self

    def finish(self) -> Any:
        """Answer all requests, and return the result."""
        self.advance(10_000)
        assert self.request is None
        return self.result

    def resume(self, answer: Any) -> None:
        """Continue with this answer or ZkvError."""
        try:
            self.request = self._steps.throw(answer) if isinstance(answer, ZkvError) else self._steps.send(answer)
        except StopIteration as end:
            self.request, self.result = None, end.value
        except ZkvError as error:
            self.request, self.result = None, error
