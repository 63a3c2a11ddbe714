"""Runs code for another caller, with the context variables of that caller.

An operation that commits for others also runs the validators and factories of their models. The meter stays that of the
running operation, because only its runner can pause it. Nothing can lend a `threading.local` to another thread, so a
caller with a thread of its own runs the code there, while it waits.
"""

from collections.abc import Callable
from contextvars import Context, ContextVar, copy_context
from functools import partial
from typing import Any, Final

from zkv.documents.meter import CURRENT, Meter

_MEANINGS: Final[dict[ContextVar[Any], Callable[[Any], object]]] = {CURRENT: lambda _: None}


def call_for[T](caller: Context, function: Callable[..., T], *arguments: Any) -> T:
    """Call a function with a copy of the caller's variables. Any thread may do so at any time."""
    return caller.copy().run(_metered, CURRENT.get(), function, arguments)


def call_by[T](caller: Context, function: Callable[..., T], *arguments: Any) -> T:
    """Do what `call_for` does, in the caller's thread. Raises Conflict if that does not wait in `Meter.block`."""
    running = CURRENT.get()
    own = caller.get(CURRENT, running)
    if own is running or not own.can_block:
        return call_for(caller, function, *arguments)
    try:
        return own.run_in_own_thread(partial(caller.copy().run, function, *arguments))
    finally:
        running.has_asked_model |= own.has_asked_model
        running.has_model_values |= own.has_model_values


def for_this_caller[T](function: Callable[..., T]) -> Callable[..., T]:
    """Return the function bound to the present variables and thread, whoever calls it later."""
    return partial(call_by, copy_context(), function)


def compare_by[T](variable: ContextVar[T], meaning: Callable[[T], object]) -> None:
    """Let two values of one of zkv's own variables count as the same if they have an equal `meaning`."""
    _MEANINGS[variable] = meaning


def have_same_variables(one: Context, other: Context) -> bool:
    """Whether each variable of a program has the same object in both. Equal objects can still behave differently."""
    return len(one) == len(other) and all(
        name in other and (other[name] is value or _mean_the_same(name, value, other[name]))
        for name, value in one.items()
    )


def _mean_the_same[T](variable: ContextVar[T], one: T, other: T) -> bool:
    meaning = _MEANINGS.get(variable)
    return meaning is not None and meaning(one) == meaning(other)


def _metered[T](meter: Meter, function: Callable[..., T], arguments: tuple[Any, ...]) -> T:
    CURRENT.set(meter)
    return function(*arguments)
