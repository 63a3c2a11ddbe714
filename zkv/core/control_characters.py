"""Escapes control characters, so that stored text cannot control the terminal that shows it."""

import re
from typing import Final

# C0 except TAB and line ends, DEL, C1, the controls of bidirectional text, and bytes that are not text.
_CONTROL: Final = re.compile(
    r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069\udc80-\udcff]|\r(?!\n)"
)
_SURROGATE: Final = 0xDC00  # plus a byte


def escaped(text: str) -> str:
    """Return the text with a visible escape in place of each control character, except TABs and line ends.

    JSON stays valid, because its strings contain no raw C0 characters.
    """
    return _CONTROL.sub(_escape, text)


def _escape(found: re.Match[str]) -> str:
    code = ord(found[0])
    return f"\\x{code & 0xFF:02x}" if found[0] < " " or code > _SURROGATE else f"\\u{code:04x}"
