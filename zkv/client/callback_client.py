"""The client with the least overhead: it runs in the caller's thread and returns results by callback."""

from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from types import TracebackType
from typing import cast

from zkv.client.arguments import Given, KeyFile, deadline_after
from zkv.client.io.socket_loop import open_sockets
from zkv.core.client.admin import shard_map
from zkv.core.client.request import Request
from zkv.core.client.steps import Steps, Together
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import ZkvError
from zkv.ids import ClientId
from zkv.net.clock import now_ms
from zkv.net.poller import File, Source

Done = Callable[[object], None]  # gets the result or the ZkvError


class CallbackClient:
    """A client without a thread: the caller drives it by calling `turn`, which also calls the callbacks.

    A request that a callback submits is sent in the same turn.
    """

    def __init__(self, *addresses: Given, timeout_s: float = 5.0, direct: bool = True, keys: KeyFile = None) -> None:
        self._timeout_ms = deadline_after(timeout_s, 0)
        self._sockets = open_sockets(addresses, direct=direct, keys=keys)

    @property
    def outstanding(self) -> int:
        """The number of requests without a result."""
        return self._sockets.router.unfinished

    @property
    def known_map(self) -> ShardMap | None:
        """The shard map by which requests are routed now, which can be outdated."""
        return self._sockets.router.map_cache.map

    def wait_for_space(self, is_interrupted: Callable[[], bool]) -> None:
        """Let writes wait for a full disk to free space, within their timeout, unless `is_interrupted()`."""
        self._sockets.router.wait_for_space(is_interrupted)

    def announce_ids(self, announce: Callable[[ClientId], None]) -> None:
        """Pass the present client id to `announce`, and each later one before its first write.

        If `announce` raises, so does that turn, and the client can then only be closed.
        """
        sessions = self._sockets.router.sessions
        announce(sessions.current.client)
        sessions.announce = announce

    def submit(self, request: Request[object], done: Done) -> None:
        """Submit a request. A later turn calls `done`, by the deadline at the latest."""
        now = now_ms()  # the last turn may be long ago
        self._sockets.router.submit(request, done, now + self._timeout_ms, now)

    def turn(self, *, most_ms: int = 100) -> None:
        """Wait up to `most_ms` for an event, handle it, call the callbacks, and send."""
        self._turn(most_ms)

    def turn_until_readable(self, file: File, *, most_ms: int = 100) -> bool:
        """Run a turn that also ends when the file has input. Returns whether it has, or raises OSError."""
        poller = self._sockets.poller
        poller.add(file)
        try:
            return file in self._turn(most_ms)
        finally:
            poller.remove(file)

    def _turn(self, most_ms: int) -> set[Source]:
        sockets = self._sockets
        ready = sockets.wait(most_ms=most_ms)
        now = sockets.receive(ready)
        for token, result in sockets.finished():
            token(result)  # type: ignore[operator]  # the token is the callback
        sockets.send(now)
        return ready

    def ready(self) -> None:
        """Run turns until the client has the shard map. Raises the error if none arrives, such as Unavailable."""
        results: list[object] = []
        self.submit(shard_map(), results.append)
        self._sockets.send(now_ms())
        while not results:
            self.turn()
        if isinstance(results[0], ZkvError):
            raise results[0]

    def run[T](self, steps: Steps[T]) -> T:
        """Send the steps of an operation, run turns until it has ended, and return its result or raise its error.

        Each step must be a single request or a `Together`.
        """
        with closing(steps):
            try:
                step = next(steps)
                while True:
                    results = self._results(step.requests if isinstance(step, Together) else [step])
                    answer = results if isinstance(step, Together) else results[0]
                    step = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
            except StopIteration as end:
                return cast(T, end.value)

    def _results(self, requests: Sequence[Request[object]]) -> list[object]:
        results: dict[int, object] = {}
        for place, request in enumerate(requests):
            self.submit(request, partial(results.__setitem__, place))
        self.turn(most_ms=0)
        while len(results) < len(requests):
            self.turn()
        return [results[place] for place in range(len(requests))]

    def drain(self) -> None:
        """Run turns until every request has ended."""
        self._sockets.send(now_ms())
        while self.outstanding:
            self.turn()

    def close(self) -> None:
        """Close the sockets. The callbacks of unfinished requests are not called."""
        self._sockets.close(clean=False)

    def __enter__(self) -> "CallbackClient":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
