"""Recognizes a function that a notebook defines again, so that it replaces the earlier task or migration."""

import inspect
from collections.abc import Callable
from typing import Any


def is_defined_again(earlier: Callable[..., Any], later: Callable[..., Any]) -> bool:
    """Whether a notebook or a prompt has compiled a new `def` that takes the name of an earlier one."""
    old, new = (inspect.unwrap(one, stop=inspect.ismethod) for one in (earlier, later))
    if not inspect.isfunction(old) or not inspect.isfunction(new):
        return False
    if old.__globals__ is not new.__globals__ or old.__qualname__ != new.__qualname__:
        return False
    if "<" in new.__qualname__ or old.__code__ is new.__code__:  # lambdas, factories and loops make many of one name
        return False
    return new.__code__.co_filename != new.__globals__.get("__file__")
