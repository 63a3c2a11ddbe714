"""Converts between Extended JSON and the notation of MongoDB's shell, such as `UUID("0ad9...")`, which the page shows.

Invariant: `from_shell(to_shell(text)) == text` for each Extended JSON text. So an edit in either notation keeps the
same stored values.
"""

import json
import re
from base64 import b64decode
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final
from uuid import UUID

from bson import Binary, json_util
from bson.codec_options import DatetimeConversion

from zkv.documents.scalars.types import shown

OPTIONS: Final = json_util.RELAXED_JSON_OPTIONS.with_options(datetime_conversion=DatetimeConversion.DATETIME_AUTO)
_KEYS: Final = {"ObjectId": "$oid", "ISODate": "$date", "NumberLong": "$numberLong", "NumberDecimal": "$numberDecimal"}
_FUNCTIONS: Final = {key: function for function, key in _KEYS.items()}
_STRING: Final = r'"(?:[^"\\]|\\.)*+"'  # both patterns match strings, also unfinished ones, to skip their content
_IN_SHELL: Final = re.compile(
    rf"(?P<function>UUID|{'|'.join(_KEYS)})"
    rf"\(\s*+(?:(?P<string>{_STRING})|'(?P<single_quoted>[\w .:+-]++)'|(?P<number>-?[\d.]++))\s*+\)"
    rf"|{_STRING}?"
    r"|'(?P<in_single_quotes>(?:[^'\\]|\\.)*+)(?P<closed>')?"
    r"|(?<![\w$.])(?P<name>[A-Za-z_$][\w$.]*+)(?=\s*+:)"
)
_QUOTE_OR_ESCAPE: Final = re.compile(r'"|\\.')
_REQUOTED: Final = {'"': r"\"", r"\'": "'"}
_IN_JSON: Final = re.compile(
    rf'\{{"(?P<key>{"|".join(map(re.escape, _FUNCTIONS))})": "(?P<argument>[\w.:+-]++)"\}}'
    r'|\{"\$date": \{"\$numberLong": "(?P<before_1970_ms>-\d++)"\}\}'
    r'|\{"\$binary": \{"base64": "(?P<uuid>[\w+/]{22}==)", "subType": "04"\}\}'
    rf"|{_STRING}?"
)


def to_shell(text: str) -> str:
    """Write the UUIDs, dates, decimals, ObjectIds and 64-bit integers of an Extended JSON text as calls."""
    return _IN_JSON.sub(_as_call, text)


def from_shell(text: str) -> str:
    """Replace calls and single quotes by Extended JSON, and quote names. Raises for an invalid UUID or date."""
    return _IN_SHELL.sub(_as_json, text)


def _as_call(found: re.Match[str]) -> str:
    """A value stays JSON unless its call gives the same text again: a stored object can merely look like a date."""
    with suppress(ValueError, IndexError, OverflowError):
        if found["key"]:
            function, argument = _FUNCTIONS[found["key"]], found["argument"]
        elif found["uuid"]:
            function, argument = "UUID", str(UUID(bytes=b64decode(found["uuid"])))
        elif found["before_1970_ms"]:
            date = datetime(1970, 1, 1) + timedelta(milliseconds=int(found["before_1970_ms"]))
            function, argument = "ISODate", shown(date)
        else:
            return found[0]
        if _json_of_call(function, argument) == found[0]:
            return f'{function}("{argument}")'
    return found[0]


def _as_json(found: re.Match[str]) -> str:
    if found["function"]:
        if found["number"] and not found["function"].startswith("Number"):
            raise ValueError(f"{found['function']} takes a text in quotes")
        argument = found["single_quoted"] or found["number"] or json.loads(found["string"])
        return _json_of_call(found["function"], argument)
    if found["closed"]:
        return '"' + _QUOTE_OR_ESCAPE.sub(lambda one: _REQUOTED.get(one[0], one[0]), found["in_single_quotes"]) + '"'
    return f'"{found["name"]}"' if found["name"] else found[0]


def _json_of_call(function: str, argument: str) -> str:
    """Return the Extended JSON of a call, spelled as that of a stored value."""
    if function == "UUID":
        return json_util.dumps(Binary.from_uuid(UUID(argument)), json_options=OPTIONS)
    if function == "ISODate":
        with suppress(ValueError):  # the parser of Extended JSON needs a time with seconds
            argument = datetime.fromisoformat(argument).isoformat()
        return json_util.dumps(json_util.object_hook({"$date": argument}, OPTIONS), json_options=OPTIONS)
    return json.dumps({_KEYS[function]: argument})
