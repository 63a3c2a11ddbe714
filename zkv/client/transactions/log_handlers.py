"""Runs the handlers of `logging` outside the transaction whose code logs, with the tasks that they start."""

import logging
from collections.abc import Callable
from contextvars import copy_context
from functools import partial
from typing import Any

from zkv.client.own_writes import RUNS


class _OutsideTransactions:
    """Wraps a method. As a descriptor it adds no frame, which would mislead a handler that looks for the caller."""

    def __init__(self, method: Callable[..., None]) -> None:
        self.__wrapped__ = method

    def __get__(self, logger: logging.Logger | None, owner: type | None = None) -> Callable[..., None]:
        if logger is None:
            return self
        method: Callable[..., None] = self.__wrapped__.__get__(logger, owner)
        if not RUNS.get():
            return method
        outside = copy_context()
        outside.run(RUNS.set, ())
        return partial(outside.run, method)

    def __call__(self, logger: logging.Logger, /, *args: Any, **kwargs: Any) -> None:
        self.__get__(logger)(*args, **kwargs)


def keep_handlers_outside() -> None:
    """Wrap `Logger.callHandlers`."""
    wrapped = _OutsideTransactions(logging.Logger.callHandlers)
    logging.Logger.callHandlers = wrapped  # type: ignore[method-assign,assignment]  # `logging` has no hook
