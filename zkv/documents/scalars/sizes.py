"""Measures computed values, for the meter and its limits.

A short expression can double a value again and again. The copies share their memory, but comparing or encoding the
value visits each of them. So a shared part counts each time that it occurs, and counting stops at a limit.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from math import inf
from typing import Any, Final

from bson import Binary, DBRef, Decimal128, Int64, ObjectId, Regex

from zkv.documents import limits
from zkv.documents.errors import LIMITS_OF_PYTHON, Code, DocumentError, refusal_for
from zkv.documents.meter import CURRENT, Hold, each
from zkv.documents.values.order import Verbatim
from zkv.errors import ZkvError
from zkv.limits import WORK_BYTES_MAX

VALUE_BYTES: Final = 40  # in memory: a number, and the reference to it
OBJECT_BYTES: Final = 200  # in memory: a small object
_TEXT_BYTES: Final = 60  # in memory: a string or a name, without its characters
_ENCODED_BYTES: Final[dict[type, int]] = {
    type(None): 0,
    bool: 1,
    int: 4,
    float: 8,
    Int64: 8,
    datetime: 8,
    ObjectId: 12,
    Decimal128: 16,
}
_FEW: Final = 32  # values; more need ticks
_SLACK_BYTES: Final = 256 * 1024  # that a loop allocates before it measures what it still uses
_SMALL_BYTES: Final = 1024  # a result of this size is not counted for the process


@dataclass(slots=True)
class Size:
    """The bytes of a value: at least `encoded` as BSON, and about `in_memory` as objects of Python."""

    encoded: int
    in_memory: int


def size_of(value: Any, *, most: float = inf, most_in_memory: float = inf) -> Size:
    """Return the size of a value. Counting stops early once it exceeds `most` as BSON or `most_in_memory`.

    Raises DocumentError if the value is nested too deeply.
    """
    encoded = in_memory = 0
    level: list[Any] = [value if type(value) is dict else (value,)]
    for _ in range(limits.RESULT_LEVELS_MAX + 1):
        below: list[Any] = []
        for items in level if len(level) < _FEW else each(level):
            own_encoded, own_in_memory = _own_size(items, below)
            encoded += own_encoded
            in_memory += own_in_memory
            if encoded > most or in_memory > most_in_memory:
                return Size(encoded, in_memory)
        if not below:
            return Size(encoded, in_memory)
        level = below
    raise DocumentError(f"a value has more than {limits.RESULT_LEVELS_MAX} levels of objects and arrays", Code.Overflow)


def _own_size(items: Any, below: list[Any]) -> tuple[int, int]:
    """Return the BSON bytes and memory bytes of one level of an object or array. Nested ones go into `below`."""
    count = len(items)
    if type(items) is dict:
        names = sum(map(len, items))
        encoded, in_memory = 5 + 2 * count + names, OBJECT_BYTES + (VALUE_BYTES + _TEXT_BYTES) * count + names
        items = items.values()
    elif count == 1 and type(items) is tuple:  # only carries its value
        encoded, in_memory = 0, VALUE_BYTES
    else:
        encoded, in_memory = 5 + (1 + len(str(count))) * count, _TEXT_BYTES + VALUE_BYTES * count
    for item in items if count < _FEW else each(items):
        kind = type(item)
        if kind in _ENCODED_BYTES:
            encoded += _ENCODED_BYTES[kind]
        elif kind is dict or kind is list:
            below.append(item)
        elif kind is str or kind is bytes or kind is Binary:
            encoded += 5 + len(item)
            in_memory += _text_bytes(item)
        elif parts := _parts(item):
            below.append(parts)
    return encoded, in_memory


def _text_bytes(text: str | bytes) -> int:
    return _TEXT_BYTES + len(text) * (1 if type(text) is not str or text.isascii() else 4)


def _parts(value: Any) -> Any:
    """Return the contents of a DBRef, Regex or other rare type as a container to measure, or None if it has none."""
    if isinstance(value, DBRef):
        value = value.as_doc()
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, str):
        return (value[:], getattr(value, "scope", None))
    if isinstance(value, Verbatim):
        return (value.content,)
    if isinstance(value, Regex):
        return (value.pattern,)
    return value if isinstance(value, list | tuple) else None


def check_result[T](document: T) -> T:
    """Return a computed document unchanged. Raises DocumentError if it is too deeply nested or too large.

    It is too large if a lower bound of its BSON size exceeds RESULT_BYTES_MAX.
    """
    if size_of(document, most=limits.RESULT_BYTES_MAX).encoded > limits.RESULT_BYTES_MAX:
        what = f"the resulting document is larger than {limits.RESULT_BYTES_MAX} bytes"
        raise DocumentError(what, Code.BSONObjectTooLarge)
    return document


def hold(value: Any) -> Hold | None:
    """Return a Hold for the memory of a value, or None if its type has a small, fixed size. Raises DocumentError."""
    if type(value) in _ENCODED_BYTES:
        return None
    return Hold(size_of(value, most_in_memory=WORK_BYTES_MAX).in_memory)


def check_string_size(characters: int) -> None:
    """Raise DocumentError if a string of this length would be too large. Call it before building the string."""
    if characters > limits.STRING_BYTES_MAX:
        message = f"a string of {characters} characters is too large. It may have {limits.STRING_BYTES_MAX}."
        raise DocumentError(message, Code.BSONObjectTooLarge)


def check_array_size(name: str, values: int, value_bytes: int = 0) -> None:
    """Raise DocumentError if an array would have too many values. Call it before building the array.

    It also counts `value_bytes` of memory for each value.
    """
    if values > limits.ARRAY_VALUES_MAX:
        message = f"{name} would use too much memory: {values} values. It may have {limits.ARRAY_VALUES_MAX}."
        raise DocumentError(message, Code.ExceededMemoryLimit)
    CURRENT.get().grow(values * value_bytes)


def produced(value: Any) -> Any:
    """Tick, count the result of an operator as newly allocated, and return it. The values inside it are not counted."""
    meter = CURRENT.get()
    if type(value) is str:
        meter.grow(_text_bytes(value))
    elif type(value) is list:
        meter.grow(_TEXT_BYTES + 8 * len(value))
    elif type(value) is dict:
        meter.grow(OBJECT_BYTES + VALUE_BYTES * len(value))
    meter.steps -= 1
    if meter.steps < 0 or meter.clock() > meter.end_s:
        meter.pause()
    return value


class Loop:
    """Keeps the meter's count realistic in a loop such as `$reduce`, whose temporary values are freed as it runs."""

    __slots__ = ("_meter", "_next", "_start")

    def __init__(self) -> None:
        self._meter = CURRENT.get()
        self._start = self._meter.used
        self._next = self._start + _SLACK_BYTES

    def keeps(self, value: Any) -> None:
        """Tick, and declare that of all that the loop has allocated, only `value` is still in use."""
        meter = self._meter
        if meter.used > self._next:
            kept = _at_most(value, meter.used - self._start)
            meter.shrink_to(self._start + kept)
            room = (limits.EXPRESSION_BYTES_MAX - meter.used) // 2
            self._next = meter.used + _SLACK_BYTES + min(8 * kept, room)  # so that measuring is rare
        meter.steps -= 1
        if meter.steps < 0 or meter.clock() > meter.end_s:
            meter.pause()


def _at_most(value: Any, allocated: int) -> int:
    """Return the memory of the value, capped at `allocated`. A value of a small, fixed size counts as 0."""
    return 0 if type(value) in _ENCODED_BYTES else min(allocated, size_of(value, most_in_memory=allocated).in_memory)


def metered[T](function: Callable[[Any, Any], T], *, is_test: bool = False) -> Callable[[Any, Any], T]:
    """Wrap a function so that the memory which it allocates is released from the count when it returns.

    Only its result stays counted. Within another evaluation, the result counts for that one. At the top level, it
    counts for the process until the next call, and code that keeps it longer must count it itself. With `is_test`, the
    caller drops the result, so nothing stays counted for a cached filter.
    """
    last: list[Hold | None] = [None]

    def evaluate(document: Any, variables: Any) -> T:
        meter = CURRENT.get()
        start, is_inner = meter.used, meter.is_evaluating
        meter.is_evaluating, kept = True, 0
        try:
            result = function(document, variables)
            kept = meter.used - start
            if kept > _SMALL_BYTES and (kept > _SLACK_BYTES or type(result) in _ENCODED_BYTES):
                kept = _at_most(result, kept)
        except ZkvError as error:
            raise error.with_traceback(None) from None  # its frames have the values
        except LIMITS_OF_PYTHON as error:
            raise refusal_for(error.with_traceback(None)) from None
        finally:
            meter.is_evaluating = is_inner
            if meter.used != start:
                meter.shrink_to(start + kept if is_inner else start)
        if not is_inner and not is_test:
            last[0] = None
            last[0] = Hold(kept) if kept > _SMALL_BYTES else None
        return result

    return evaluate
