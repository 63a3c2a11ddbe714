"""Keeps a spreadsheet from running text of a csv file as a formula, in a way that an import can undo.

A guard is put before such text: an apostrophe and an invisible word joiner (U+2060). By the word joiner, an import
tells a guard from an apostrophe in the data.
"""

import re
from typing import Final

GUARD: Final = "'\u2060"
BYTE_ORDER_MARK: Final = b"\xef\xbb\xbf"  # without it, Excel reads the file in a legacy encoding
# In many languages a spreadsheet divides a line at semicolons. It then does not see our quotes, also around line ends.
_CELL_START: Final = r"(?:\A|(?<=[;\r\n]))"
_UNSAFE: Final = re.compile(rf'{_CELL_START}(?=\t|(?:[^\S\r\n]|")*+[=+\-@\uff1d\uff0b\uff0d\uff20]|{GUARD})')
_GUARDS: Final = re.compile(_CELL_START + GUARD)
_NEGATIVE_NUMBER: Final = re.compile(r"-[0-9]+(?:[.,][0-9]+)?(?:[eE][-+]?[0-9]+)?")


def guarded(text: str) -> str:
    """Return the text of a cell with a guard wherever a formula could begin. A negative number gets none."""
    return text if _NEGATIVE_NUMBER.fullmatch(text) else _UNSAFE.sub(GUARD, text)


def escaped(text: str) -> str:
    """Return the text of a cell with each guard doubled that an import would remove, so that the text survives.

    Unlike `guarded`, this does not protect against formulas.
    """
    return _GUARDS.sub(2 * GUARD, text) if GUARD in text else text


def unguarded(text: str) -> str:
    """Remove the guards that `guarded` or `escaped` has added to a cell, and return the original text."""
    return _GUARDS.sub("", text) if GUARD in text else text
