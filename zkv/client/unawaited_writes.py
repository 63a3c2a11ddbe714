"""Makes a commit fail if the caller has forgotten to await one of the transaction's writes.

The body of an `async def` runs only when it is awaited, so the transaction would commit without that write. A decorated
method therefore notes its name in the transaction as soon as it is called, and removes the name when it ends.
"""

import inspect
from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Any, cast

Unawaited = Callable[..., list[str] | None]


def awaited_before_commit[F: Callable[..., Coroutine[Any, Any, Any]]](
    owner: str, unawaited_of: Unawaited
) -> Callable[[F], F]:
    """Decorates an async method that can add writes to a transaction. `owner` names its object in the error.

    `unawaited_of` gets the values of all arguments. It returns the list of the transaction, or None without one.
    """

    def decorate(method: F) -> F:
        name = f"{owner}.{method.__name__}"

        @wraps(method)
        async def run(unawaited: list[str], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
            try:
                return await method(*args, **kwargs)
            finally:
                unawaited.remove(name)

        @wraps(method)
        def begin(*args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
            unawaited = unawaited_of(*args, *kwargs.values())
            if unawaited is None:
                return method(*args, **kwargs)
            unawaited.append(name)
            return run(unawaited, args, kwargs)

        inspect.markcoroutinefunction(begin)
        return cast(F, begin)

    return decorate


def is_async(function: Callable[..., Any]) -> bool:
    """Whether the function is an `async def`, or wraps one."""
    return inspect.iscoroutinefunction(inspect.unwrap(function))
