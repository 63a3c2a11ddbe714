"""Lets zkv read and write for itself inside a transaction. `transactions.plain_writes` has the rule for callers."""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final, cast

from zkv.client.thread_context import keep_from_threads

RUNS: Final = ContextVar[tuple[Any, ...]]("zkv.transactions", default=())  # each is a FunctionRun
keep_from_threads(RUNS)


def own_writes[A: Callable[..., Any]](ask: A) -> A:
    """Return a client's `ask` that refuses no write, and records no read."""

    def send(request: object, **options: Any) -> Any:
        token = RUNS.set(())
        try:
            return ask(request, **options)
        finally:
            RUNS.reset(token)

    return cast(A, send)
