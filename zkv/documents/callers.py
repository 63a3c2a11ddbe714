"""Runs code for another caller, with the context variables of that caller.

An operation that commits for others also runs the validators and factories of their models. The meter stays that of the
running operation, because only its runner can pause it.
"""

from collections.abc import Callable
from contextvars import Context, copy_context
from functools import partial
from typing import Any, TypeVar

from zkv.documents.meter import CURRENT, Meter

T = TypeVar("T")


def call_for(caller: Context, function: Callable[..., T], *arguments: Any) -> T:
    """Call a function with a copy of the caller's variables. Any thread may do so at any time."""
    return caller.copy().run(_metered, CURRENT.get(), function, arguments)


def for_this_caller(function: Callable[..., T]) -> Callable[..., T]:
    """Return the function bound to the present variables, whoever calls it later."""
    return partial(call_for, copy_context(), function)


def have_same_variables(one: Context, other: Context) -> bool:
    """Whether each variable but the meter has the same object in both. Equal objects can still behave differently."""
    return len(one) == len(other) and all(
        name is CURRENT or (name in other and other[name] is value) for name, value in one.items()
    )


def _metered(meter: Meter, function: Callable[..., T], arguments: tuple[Any, ...]) -> T:
    CURRENT.set(meter)
    return function(*arguments)
