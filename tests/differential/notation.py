"""BSON values as text that keeps their types, similar to that of mongosh: {a: 1, "b.c": [1.0, Long(1), null]}."""

import json
import math
import re
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

from bson import Binary, DatetimeMS, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp

_NAME = r"[A-Za-z_$][\w$]*"
_STRING_OR_KEY = re.compile(rf'"(?:[^"\\]|\\.)*"|({_NAME})(?=:)')
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_FLAGS = {"i": re.I, "m": re.M, "s": re.S, "u": re.U, "x": re.X}


class Placeholder(str):
    """Stands for a value that varies."""


def _date(given: str | int) -> DatetimeMS:
    return DatetimeMS(datetime.fromisoformat(given) if isinstance(given, str) else given)


_NAMES = {
    "null": None,
    "true": True,
    "false": False,
    "NaN": math.nan,
    "Infinity": math.inf,
    "Long": Int64,
    "Decimal": Decimal128,
    "Date": _date,
    "ObjectId": ObjectId,
    "Regex": Regex,
    "Timestamp": Timestamp,
    "MinKey": MinKey(),
    "MaxKey": MaxKey(),
    "Binary": lambda digits, subtype=0: Binary(bytes.fromhex(digits), subtype),
}


def parse(text: str, names: Mapping[str, Any] | None = None) -> Any:
    """The value of a text. `names`: further values that it can use. Several values are a tuple."""
    source = _STRING_OR_KEY.sub(lambda found: f'"{found[1]}"' if found[1] else found[0], text)
    return eval(source, {"__builtins__": {}, **_NAMES, **(names or {})})


def show(value: Any) -> str:
    """The text of a value."""
    match value:
        case Placeholder():
            return f"<{value}>"
        case Int64():
            return f"Long({int(value)})"
        case None | bool() | int() | float() | str():
            return json.dumps(value, ensure_ascii=False)
        case list():
            return f"[{', '.join(map(show, value))}]"
        case Mapping():
            pairs = [f"{key if re.fullmatch(_NAME, key) else show(key)}: {show(one)}" for key, one in value.items()]
            return "{" + ", ".join(pairs) + "}"
        case DBRef():
            return show(value.as_doc())
        case Decimal128():
            return f'Decimal("{value}")'
        case DatetimeMS() if 0 <= int(value) < 2**46:
            moment = (_EPOCH + timedelta(milliseconds=int(value))).isoformat(timespec="milliseconds")
            return f'Date("{moment[:23].removesuffix(".000").removesuffix("T00:00:00")}")'
        case DatetimeMS():
            return f"Date({int(value)})"
        case ObjectId():
            return f'ObjectId("{value}")'
        case Regex():
            return (
                f'Regex({show(value.pattern)}, "{"".join(name for name, bit in _FLAGS.items() if value.flags & bit)}")'
            )
        case bytes():
            return f'Binary("{value.hex()}", {getattr(value, "subtype", 0)})'
    return repr(value).removesuffix("()")
