"""The option `key` of a task: whether its function fits the task, and the text under which its result is limited."""

import inspect
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from typing import Any

from zkv.client.memoize.arguments import id_as_text, written
from zkv.client.tasks.signature import Call, TaskSignature
from zkv.core.client.codecs.annotations import signature_of
from zkv.core.client.codecs.object_state import parts_of
from zkv.errors import InvalidRequest


def key_of(task: str, function: Callable[..., object], call: Call) -> str:
    """Return the key of a call that has all its arguments. Raises InvalidRequest, and what the function raises."""
    try:
        key = function(*call.args, **call.kwargs)
    except TypeError as error:
        if error.__traceback__ and error.__traceback__.tb_next:
            raise  # the arguments fit, and the code of `key` has failed
        raise _misfit(task, error) from error
    if key is not None:
        with suppress(TypeError, ValueError, OverflowError, RecursionError):
            return _text_of(key)
    what = f"the key of task {task} cannot be this {type(key).__name__}"
    raise InvalidRequest(what, advice="let `key` return a value that can be the id of a document")


def require_fitting_key(task: str, function: Callable[..., object], declared: TaskSignature) -> None:
    """Raise InvalidRequest if the function cannot take the task's arguments, or never returns a key."""
    if inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
        raise InvalidRequest(f"the key of task {task} is a coroutine or generator", advice="use a plain function")
    try:
        signature = signature_of(function, follow_wrapped=False)  # a wrapper can supply an argument
    except TypeError, ValueError:  # some built-in functions have none
        return
    bind = signature.bind_partial if declared.is_variadic else signature.bind  # callers can pass further arguments
    call = declared.blank_call()
    try:
        bind(*call.args, **call.kwargs)
    except TypeError as error:
        raise _misfit(task, error) from error


def _misfit(task: str, error: TypeError) -> InvalidRequest:
    advice = "let `key` take all arguments of the task, also those with defaults, but no transaction"
    return InvalidRequest(f"the key of task {task} cannot be computed: {error}", advice=advice)


def _text_of(value: Any) -> str:
    """Equal ids have one text, such as a time in two zones, or `Decimal("1.0")` and 1."""
    if isinstance(value, Enum) and isinstance(value, str | int):  # it counts as that, even if its `value` differs
        value = str.__str__(value) if isinstance(value, str) else int(value)
    if (text := id_as_text(value)) is not None:
        return text
    if isinstance(value, Enum):
        return _text_of(value.value)
    if type(value).__name__ == "Decimal128":
        return _text_of(value.to_decimal())
    if isinstance(value, float | Decimal):
        return str(Fraction(value))
    if isinstance(value, datetime) and value.utcoffset() is not None:
        return value.astimezone(UTC).isoformat()
    if parts := sorted((_text_of(name), _text_of(part)) for name, part in parts_of(value)):
        return ascii(parts)
    return written(value)
