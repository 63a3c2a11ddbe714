r"""Converts stored bytes into text that a person can edit, and back, without loss.

Invalid UTF-8 and invisible characters become `\xNN` for each byte. That is the only escape, so other backslashes stay
as they are, and a stored JSON text looks as it was written.
"""

import re
from hashlib import blake2b
from typing import Final

from zkv.errors import InvalidRequest
from zkv.gateway.http import limits

# DEL, C1, characters without width, and the controls of bidirectional text
INVISIBLE: Final = r"\x7f-\x9f\xad\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff"
_LIKE_ESCAPE: Final = r"\\(?=x[0-9a-fA-F]{2})"
_IN_LINE: Final = re.compile(rf"[\x00-\x1f{INVISIBLE}\udc80-\udcff]+|{_LIKE_ESCAPE}")
_IN_TEXT: Final = re.compile(rf"[\x00-\x08\x0b-\x1f{INVISIBLE}\udc80-\udcff]+|{_LIKE_ESCAPE}")
ESCAPES: Final = re.compile(rb"(?:\\x[0-9a-fA-F]{2})+")
_PREVIEW_BYTES: Final = 200


def line_of(data: bytes) -> str:
    """Convert a name into one line of text, with an escape for each invalid or invisible byte, tab and line feed."""
    return _IN_LINE.sub(_escaped, data.decode(errors="surrogateescape"))


def text_of(data: bytes) -> str:
    """Convert a value into text, with an escape for each invalid or invisible byte. Line feeds and tabs stay.

    A carriage return is escaped, because browsers would drop it.
    """
    return _IN_TEXT.sub(_escaped, data.decode(errors="surrogateescape"))


def preview_of(data: bytes) -> str:
    """Convert the beginning of a value into text for a list."""
    return text_of(data[:_PREVIEW_BYTES]) + ("…" if len(data) > _PREVIEW_BYTES else "")


def bytes_of(text: str) -> bytes:
    """Convert a result of `line_of` or `text_of` back into its bytes. Raises InvalidRequest."""
    try:
        data = text.encode()
    except UnicodeEncodeError as error:
        raise InvalidRequest("the text has half of a character", advice=r"write such bytes as \xNN") from error
    return ESCAPES.sub(lambda found: bytes.fromhex(found[0].replace(b"\\x", b"").decode()), data)


def value_of(data: bytes, size: int | None = None) -> dict[str, object]:
    """Describe a value for the editor. If it is too large to edit, `fixed` says so, and only its beginning is shown.

    `size` is the size of the whole value, for a caller that may have read only its beginning.
    """
    size = len(data) if size is None else size
    if size > limits.CONSOLE_VALUE_BYTES_MAX or size > len(data):
        return {"value": text_of(data[: limits.CONSOLE_SHOWN_BYTES]), "bytes": size, "fixed": too_large()}
    return {"value": text_of(data), "bytes": size}


def too_large() -> str:
    """Return the sentence that tells the user why a large value cannot be edited."""
    return f"Only the beginning is shown. The console edits up to {limits.CONSOLE_VALUE_BYTES_MAX} bytes."


def digest_of(data: bytes | None) -> str:
    """Return the digest by which an edit names the content that its user has seen. Missing content has an empty one."""
    return "" if data is None else blake2b(data, digest_size=16).hexdigest()


def _escaped(found: re.Match[str]) -> str:
    return "\\x" + found[0].encode(errors="surrogateescape").hex(" ").replace(" ", "\\x")
