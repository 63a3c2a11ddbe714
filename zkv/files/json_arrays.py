"""Streams the elements of a JSON array, which is the whole file or a field of the object that wraps it."""

import io
import json
import re
from collections.abc import Iterator

from zkv import limits
from zkv.errors import InvalidRequest

_OBJECT_CHARACTERS_MAX = 8 * limits.VALUE_BYTES_MAX
_CHUNK_CHARACTERS = 64 * 1024
_BEFORE_FIRST = re.compile(r"\s*\[\s*(?!\s|\})")
_BEFORE_NEXT = re.compile(r"\s*(?:,\s*(?![\s\]}])|(?=\]))")
_BEFORE_FIRST_NAME = re.compile(r'\s*\{\s*(?=["}])')
_BEFORE_NEXT_NAME = re.compile(r'\s*(?:,\s*(?=")|(?=\}))')
_BEFORE_VALUE = re.compile(r"\s*:\s*(?![\s\]}])")
_MAY_CONTINUE = re.compile(r"[-+.eE\d]*\Z")  # after a value: it can be a number that was not read to its end
_NAMES_SHOWN = 20
_FIX = "correct the file"

_scan_value = json.JSONDecoder().raw_decode


def elements(source: io.BufferedReader, path: str | None) -> Iterator[tuple[int, bytes]]:
    """Yield the line number and the JSON text of each element of an array. Raises InvalidRequest at invalid JSON.

    `path` names the field with the array, with dots between nested fields. None: the file is the array.
    """
    array = _Array(io.TextIOWrapper(source, encoding="utf-8", errors="surrogateescape", newline=""))
    names = [] if path is None else path.split(".")
    for name in names:
        array.enter_field(name)
    array.require("[", f"`{path}` is no array")
    element = array.next_element(_BEFORE_FIRST)
    while element is not None:
        yield element
        element = array.next_element(_BEFORE_NEXT)
    for name in reversed(names):
        if name in array.field_names(_BEFORE_NEXT_NAME):
            raise InvalidRequest(f"the object has the field `{name}` twice", advice=_FIX)
    array.check_end()


class _Array:
    """Reads a JSON array from a stream, element by element. Only one element and a chunk are in memory at a time.

    Its methods raise InvalidRequest at invalid JSON, because it is unknown where the next element begins.
    """

    def __init__(self, stream: io.TextIOWrapper) -> None:
        self._stream = stream
        self._text = ""
        self._position = 0
        self._line = 1

    def require(self, character: str, what: str) -> None:
        """Consume white space, and raise InvalidRequest with the text `what` unless this character follows."""
        while not (rest := self._text[self._position :].lstrip()):
            self._read_more(ValueError("the file ends"))
        if rest[0] != character:
            raise InvalidRequest(what, advice="use --records only for an array inside an object")
        self._advance(len(self._text) - len(rest))

    def enter_field(self, wanted: str) -> None:
        """Consume the beginning of an object, up to the value of one of its fields."""
        self.require("{", f"there is no object around `{wanted}`")
        others = []
        for name in self.field_names(_BEFORE_FIRST_NAME):
            if name == wanted:
                self.require(":", f"no colon follows `{name}`")
                self._advance(self._position + 1)
                return
            others.append(name)
        what = f"the object has no field `{wanted}`: {', '.join(others[:_NAMES_SHOWN])}"
        raise InvalidRequest(what, advice="use --records with one of them, or OUTER.INNER for a nested field")

    def field_names(self, before: re.Pattern[str]) -> Iterator[str]:
        """Yield the name of each remaining field of an object, and then skip its value."""
        while (name := self.next_element(before)) is not None:
            yield json.loads(name[1].decode(errors="replace"))
            self.next_element(_BEFORE_VALUE)
            before = _BEFORE_NEXT_NAME

    def next_element(self, before: re.Pattern[str]) -> tuple[int, bytes] | None:
        """Consume the next value and return its line number and text, or consume a closing bracket and return None.

        `before` matches what must precede the value, such as a comma.
        """
        while True:
            try:
                start, end = _find_element(self._text, self._position, before)
                break
            except (ValueError, RecursionError) as error:  # perhaps only because the rest was not read yet
                self._read_more(error)
        self._advance(start)
        if start == end:
            self._advance(end + 1)
            return None
        element = self._line, self._text[start:end].encode("utf-8", "surrogateescape")
        self._advance(end)
        return element

    def check_end(self) -> None:
        """Raise InvalidRequest if anything but white space follows the closing bracket of the array."""
        rest = self._text[self._position :]
        while not rest.strip() and (more := self._stream.read(_CHUNK_CHARACTERS)):
            rest = more
        if rest.strip():
            raise InvalidRequest(f"there is more text after the array, which ends in line {self._line}", advice=_FIX)

    def _advance(self, position: int) -> None:
        self._line += self._text.count("\n", self._position, position)
        self._position = position

    def _read_more(self, error: Exception) -> None:
        unread = len(self._text) - self._position
        more = self._stream.read(max(unread, _CHUNK_CHARACTERS)) if unread <= _OBJECT_CHARACTERS_MAX else ""
        if not more:
            reason = error.msg if isinstance(error, json.JSONDecodeError) else str(error)
            raise InvalidRequest(f"the array has invalid JSON after line {self._line}: {reason}", advice=_FIX)
        self._text, self._position = self._text[self._position :] + more, 0


def _find_element(text: str, position: int, before: re.Pattern[str]) -> tuple[int, int]:
    """Return the start and end of the next element; they are equal at a closing bracket. Raises ValueError."""
    match = before.match(text, position)
    if match is None or match.end() == len(text):
        raise ValueError("the array does not continue with `,` or `]`")
    start = match.end()
    if text[start] in "]}":
        return start, start
    end = _scan_value(text, start)[1]
    if text[end - 1].isdigit() and _MAY_CONTINUE.match(text, end):
        raise ValueError("the file ends after a number")
    return start, end
