"""Converts documents into Extended JSON that a person can edit, and back.

The text shows the BSON type of each value, and a value that the person leaves unchanged keeps its stored bytes.
"""

import json
import re
from collections import Counter, defaultdict, deque
from itertools import chain
from operator import ne
from typing import Any, Final

from bson import Int64, json_util
from bson.errors import BSONError

from zkv.documents.errors import DocumentError
from zkv.documents.scalars.nesting_depth import check_depth
from zkv.documents.store.layout.bson_codec import Document, encode_exactly
from zkv.documents.store.layout.exact_bson import decode_exactly
from zkv.documents.values.order import Verbatim
from zkv.errors import InvalidRequest
from zkv.gateway.dashboard.shell_notation import OPTIONS, from_shell
from zkv.gateway.dashboard.texts import INVISIBLE

_INVISIBLE: Final = re.compile(f"[{INVISIBLE}]")
_LINE_CHARACTERS: Final = 72  # a shorter part stays in one line
_TYPE_LEVELS: Final = 3  # that Extended JSON can need for one value, as in {$dbPointer: {$id: {$oid: ...}}}
_QUOTED_CHARACTERS: Final = 24  # of a text, in an error
_ADVICE: Final = 'write fields and their values, such as {_id: 1003} or {name: "Ada", city: {$regex: "^Ber"}}'
_INVALID: Final = (ValueError, TypeError, LookupError, ArithmeticError, AttributeError, RecursionError, BSONError)


def line_of_value(value: Any) -> str:
    """Convert a value into one line of Extended JSON."""
    return _line(_plain(value))


def text_of_document(content: bytes) -> str:
    """Convert stored BSON into Extended JSON, with a line for each field."""
    return _lines(_plain(decode_exactly(content)), "")


def parsed(text: str) -> Document:
    """Parse a filter or a new document. Names need no quotes, and `ObjectId("...")` works. Raises InvalidRequest."""
    return _merged(None, text)


def edited(content: bytes, text: str) -> bytes:
    """Parse `text`, the user's edit of the stored document `content`, and return the new BSON. Raises ZkvError.

    Values whose text is unchanged keep their stored bytes.
    """
    return encode_exactly(_merged(decode_exactly(content), text))


def _merged(stored: Document | None, text: str) -> Document:
    try:
        document = _kept(stored, _shallow(json.loads(from_shell(text), object_pairs_hook=_without_repetitions)))
    except json.JSONDecodeError as error:
        rest = " ".join(error.doc[error.pos : error.pos + _QUOTED_CHARACTERS].split())
        what = f"the text cannot be read from `{rest}` on" if rest else "the text ends too early"
        raise InvalidRequest(what, advice=_ADVICE) from None
    except _INVALID as error:
        raise InvalidRequest(f"this is no valid Extended JSON: {error}", advice="correct the text") from error
    if not isinstance(document, dict):
        raise InvalidRequest("the text is a value without the name of its field", advice=_ADVICE)
    return document


def _shallow(plain: Any) -> Any:
    """Return the parsed JSON unchanged, or raise InvalidRequest if it is nested too deeply for a document.

    The check comes before `_kept`, which can encode a value once for each level above it.
    """
    try:
        check_depth(plain, -_TYPE_LEVELS)
    except DocumentError as error:
        raise InvalidRequest(f"the text has {error.what}", advice="nest fewer values in each other") from None
    return plain


def _without_repetitions(fields: list[tuple[str, Any]]) -> Document:
    if len(document := dict(fields)) < len(fields):
        raise ValueError("an object has a name twice")
    return document


def _kept(stored: Any, plain: Any) -> Any:
    """Convert `plain`, the parsed Extended JSON of an edit, into a BSON value.

    `stored` is the value before the edit. Each part whose text has not changed is taken from it.
    """
    if stored is not None and _line(_plain(stored)) == _line(plain):
        return stored
    if isinstance(plain, list):
        sources = _sources(stored, [*map(_line, plain)]) if isinstance(stored, list) else [None] * len(plain)
        return [_kept(source, one) for source, one in zip(sources, plain, strict=True)]
    if not isinstance(plain, dict):
        return plain
    fields = stored if isinstance(stored, dict) else {}
    document = {name: _kept(fields.get(name), value) for name, value in plain.items()}
    return document if "$regex" in document else json_util.object_hook(document, OPTIONS)  # an operator of filters


def _sources(items: list[Any], lines: list[str]) -> list[Any]:
    """Return for each element of an edited array the stored item that it stands for, or None.

    `lines` has the texts of the elements. Items with equal texts keep their order. Raises InvalidRequest if an edited
    item can have moved, and its text alone would give it other types.
    """
    texts = [line_of_value(item) for item in items]
    if len(texts) == len(lines) and sum(map(ne, texts, lines)) < 2:
        return items
    left, copied = defaultdict[str, deque[Any]](deque), dict(zip(texts, items, strict=True))
    for text, item in zip(texts, items, strict=True):
        left[text].append(item)
    has_edits = any(count > len(left[line]) for line, count in Counter(lines).items())
    sources = [left[line].popleft() if left[line] else copied.get(line) for line in lines]
    gone = chain.from_iterable(left.values()) if has_edits else ()
    if any(encode_exactly({"": _kept(None, _plain(item))}) != encode_exactly({"": item}) for item in gone):
        what = "an edited array element has a type that JSON cannot express, and its new place is not certain"
        raise InvalidRequest(what, advice="save each edit and each move by itself")
    return sources


def _plain(value: Any) -> Any:
    """Convert a value into relaxed Extended JSON, except that a 64-bit integer keeps its `$numberLong`."""
    if isinstance(value, Verbatim):
        return _plain(value.decoded)
    if isinstance(value, dict):
        return {name[:]: _plain(part) for name, part in value.items()}
    if isinstance(value, list):
        return [*map(_plain, value)]
    if isinstance(value, Int64):
        return {"$numberLong": str(value)}
    if value is None or type(value) in (str, int, bool):
        return value
    return json.loads(json_util.dumps(value, json_options=OPTIONS))


def _line(plain: Any) -> str:
    return _INVISIBLE.sub(lambda found: f"\\u{ord(found[0]):04x}", json.dumps(plain, ensure_ascii=False))


def _lines(plain: Any, indent: str) -> str:
    line, inner = _line(plain), indent + "  "
    if not plain or not isinstance(plain, dict | list) or (indent and len(line) <= _LINE_CHARACTERS):
        return line
    if isinstance(plain, list):
        return "[\n" + ",\n".join([inner + _lines(item, inner) for item in plain]) + f"\n{indent}]"
    fields = [f"{inner}{_line(name)}: {_lines(value, inner)}" for name, value in plain.items()]
    return "{\n" + ",\n".join(fields) + f"\n{indent}}}"
