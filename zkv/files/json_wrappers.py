"""Recognizes a JSON object that wraps its records, as GeoJSON does, so that it is not read as JSON Lines."""

import json
import re
from collections.abc import Iterator
from itertools import chain, islice

from zkv.errors import InvalidRequest

_ARRAY_OF_OBJECTS = re.compile(rb'"([^"\\]{1,100})"\s*:\s*\[\s*\{')
_SEARCHED_BYTES = 64 * 1024

NumberedLine = tuple[int, tuple[bytes, Iterator[bytes] | None]]  # a number, and an item of `long_lines_of`


def wrapper_advice(text: bytes) -> str:
    """Return how to import the first array of objects in this JSON text, or "" if it has none."""
    found = _ARRAY_OF_OBJECTS.search(text)
    if found is None:
        return ""
    name = found[1].decode(errors="backslashreplace")
    return f"if it wraps its records in `{name}`, use --records {name!r}"


def separate_lines(numbered: Iterator[NumberedLine]) -> Iterator[NumberedLine]:
    """Yield the lines that are not blank. Raises InvalidRequest if the first object continues on further lines.

    A damaged line can seem to continue with the second line as a value, but not with the third as well.
    """
    lines = (line for line in numbered if line[1][0].strip())
    held: list[NumberedLine] = []
    text = b""
    for line in islice(lines, 3):
        held.append(line)
        chunk, rest = line[1]
        begins = len(text.decode(errors="replace")) + len(chunk) - len(chunk.lstrip())
        text += chunk
        valid, is_complete = _valid_characters(text)
        is_decided = is_complete or len(held) == 3 or rest is not None
        if len(held) > 1 and valid > begins and is_decided:
            raise _refusal(text, lines)
        if is_decided or valid < len(text.decode(errors="replace").rstrip()):
            break
    yield from chain(held, lines)


def _valid_characters(text: bytes) -> tuple[int, bool]:
    """Return the length of the valid JSON at the beginning of the text, and whether that is a complete value."""
    decoded = text.decode(errors="replace")
    try:
        return json.JSONDecoder().raw_decode(decoded, len(decoded) - len(decoded.lstrip()))[1], True
    except json.JSONDecodeError as error:
        return error.pos, False
    except ValueError, RecursionError:  # too many digits or levels
        return 0, False


def _refusal(text: bytes, lines: Iterator[NumberedLine]) -> InvalidRequest:
    while len(text) < _SEARCHED_BYTES and (line := next(lines, None)) is not None:
        text += line[1][0]
    advice = wrapper_advice(text) or "write each object on one line, or put the objects into an array"
    return InvalidRequest("the file has a JSON object that spans several lines", advice=advice)
