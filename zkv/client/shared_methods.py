"""Makes the methods of the synchronous and the asyncio classes from one definition, with its signature and docstring.

A class and its asyncio twin have the same methods. The twin gets the docstrings.
"""

import inspect
from collections.abc import Callable
from typing import Any

_SELF = inspect.Parameter("self", inspect.Parameter.POSITIONAL_OR_KEYWORD)


def defined_by[F: Callable[..., Any]](source: Callable[..., Any], method: F, result: object) -> F:
    """Give `method`, which passes its arguments on to `source`, the name, docstring and parameters of `source`.

    Its return type is shown as `result`.
    """
    arguments = [one for one in inspect.signature(source).parameters.values() if one.name != "self"]
    method.__name__ = method.__qualname__ = source.__name__
    method.__doc__ = source.__doc__
    vars(method)["__signature__"] = inspect.Signature([_SELF, *arguments], return_annotation=result)
    return method


def twin_of[C: type](original: type) -> Callable[[C], C]:
    """Decorates an asyncio class: its methods without a docstring get that of the synchronous class."""

    def decorate(twin: C) -> C:
        for name, member in vars(twin).items():
            if inspect.isfunction(member) and member.__doc__ is None and not name.startswith("_"):
                member.__doc__ = getattr(original, name).__doc__
        return twin

    return decorate
