"""Keeps a spreadsheet from running a text of a csv file as a formula, or converting it, in a way that an import undoes.

A guard is put before such text: an apostrophe and an invisible word joiner (U+2060). By the word joiner, an import
tells a guard from an apostrophe in the data.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from zkv.errors import InvalidRequest

GUARD: Final = "'\u2060"
_GUARD_BYTES: Final = GUARD.encode()
BYTE_ORDER_MARK: Final = b"\xef\xbb\xbf"  # without it, Excel reads the file in a legacy encoding
# In many languages a spreadsheet divides a line at semicolons. It then does not see our quotes, also around line ends.
_CELL_START: Final = r"(?:\A|(?<=[;\r\n]))"
_UNSAFE: Final = re.compile(rf'{_CELL_START}(?=\t|(?:[^\S\r\n]|")*+[=+\-@\uff1d\uff0b\uff0d\uff20]|{GUARD})')
_GUARDS: Final = re.compile(_CELL_START + GUARD)
_NEGATIVE_NUMBER: Final = re.compile(r"-[0-9]+(?:[.,][0-9]+)?(?:[eE][-+]?[0-9]+)?")
DIGITS_MAX: Final = 15  # a spreadsheet keeps so many of a number
_KEPT_NUMBER: Final = re.compile(r"(?!-0$)-?(?:0|[1-9][0-9]*)(?:\.[0-9]*[1-9])?")  # a spreadsheet shows it unchanged
_WORDS: Final = "jan|feb|m[aä]r|apr|ma[iy]|jun|jul|aug|sep|o[ck]t|nov|de[cz]"
# Digits with signs, a month or a currency, as in 00123, 1/2, 1E5, 3 pm or MARCH1; a boolean; an error; an apostrophe.
_CONVERTED: Final = re.compile(
    rf"(?=\D*\d)(?:[\W\d]|(?:(?:{_WORDS})[a-z]{{0,6}}|[etz]|[ap]m?|(?-i:[A-Z]{{3}})|kr)(?![^\W\d]))++\Z"
    r"|\s*(?:true|false|wahr|falsch|vrai|faux|\#[\w/]+[!?]?)\s*\Z|'",
    re.IGNORECASE,
)


def guarded_text(text: str) -> str:
    """Return a cell as `guarded` does, but also with a guard if a spreadsheet would take it for a number or a date."""
    cell = guarded(text)
    return GUARD + cell if _CONVERTED.match(text) and not cell.startswith(GUARD) else cell


def guarded_value(text: str) -> str:
    """Return a cell that has no type as `guarded_text` does, unless it is a number that a spreadsheet keeps."""
    is_kept = _KEPT_NUMBER.fullmatch(text) and sum(map(str.isdigit, text)) <= DIGITS_MAX
    return text if is_kept else guarded_text(text)


def guarded(text: str) -> str:
    """Return the text of a cell with a guard wherever a formula could begin. A negative number gets none."""
    return text if _NEGATIVE_NUMBER.fullmatch(text) else _UNSAFE.sub(GUARD, text)


def without_need_of_guards(lines: Iterable[bytes], for_spreadsheets: str) -> Iterator[bytes]:
    """Yield the lines of a file for spreadsheets while all programs read them alike.

    Raises InvalidRequest, whose advice names what the command offers `for_spreadsheets`.
    """
    for line in lines:
        if _GUARD_BYTES in line:
            cell = re.split('[,"\r\n]', line.partition(_GUARD_BYTES)[2].decode(errors="replace"))[0]
            raise InvalidRequest(
                f"a spreadsheet would convert or run the cell {cell[:40]!r} of a csv file",
                advice=f"use --format csv for exact texts; for a spreadsheet, {for_spreadsheets}",
            )
        yield line


def escaped(text: str) -> str:
    """Return the text of a cell with each guard doubled that an import would remove, so that the text survives.

    Unlike `guarded`, this does not protect against formulas.
    """
    return _GUARDS.sub(2 * GUARD, text) if GUARD in text else text


def unguarded(text: str) -> str:
    """Remove the guards that `guarded` or `escaped` has added to a cell, and return the original text."""
    return _GUARDS.sub("", text) if GUARD in text else text
