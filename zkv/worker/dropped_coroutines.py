"""Tells a job about each coroutine that its code has created and dropped, which Python only warns of.

Filters can hide that warning, and it does not give the coroutine. So this module wraps the function that issues it.
"""

import gc
import warnings
from collections.abc import Callable
from contextvars import ContextVar
from functools import cache
from typing import Any, Final

ON_DROPPED: Final = ContextVar[Callable[[Any], None] | None]("zkv.dropped", default=None)


@cache
def notice_dropped_coroutines() -> None:
    """From now on, call ON_DROPPED of the current context with each coroutine that was never awaited."""
    warn = vars(warnings)["_warn_unawaited_coroutine"]
    is_collecting = False  # a garbage collection also frees the objects of other jobs

    def on_collection(phase: str, _: object) -> None:
        nonlocal is_collecting
        is_collecting = phase == "start"

    def on_dropped(coroutine: Any) -> None:
        if not is_collecting and (tell := ON_DROPPED.get()) is not None:
            tell(coroutine)
        warn(coroutine)

    gc.callbacks.append(on_collection)
    vars(warnings)["_warn_unawaited_coroutine"] = on_dropped
