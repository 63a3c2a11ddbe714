"""A client that records its requests."""

import asyncio

from tests.gateway.http.memory_gateway import MemoryCluster
from zkv import errors
from zkv.core.client.request import KeyRequest


class FakeClient(MemoryCluster):
    """Keeps each request, and returns one outcome."""

    def __init__(self, outcome: object = 17) -> None:
        super().__init__()
        self.outcome = outcome
        self.requests: list[KeyRequest[object]] = []

    def ask(self, request: KeyRequest[object], *, timeout_s: float | None = None) -> "asyncio.Future[object]":
        self.requests.append(request)
        future: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        if isinstance(self.outcome, errors.ZkvError):
            future.set_exception(self.outcome)
        else:
            future.set_result(self.outcome)
        return future
