"""Runs code for another caller, with the context variables of that caller.

An operation that commits for others also runs the validators and factories of their models. The meter stays that of the
running operation, because only its runner can pause it.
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


def for_this_caller[T](function: Callable[..., T]) -> Callable[..., T]:
    """Return the function bound to the present variables, whoever calls it later."""
    return partial(call_for, copy_context(), function)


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
