"""Replaces texts by their values, and tells from its beginning that a text is not read as a certain value.

The spellings of a value differ in case, punctuation and zeros, and have the same digits otherwise.
"""

import re
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from bson import Binary, Decimal128

from zkv.client.models.building import build, by_pydantic
from zkv.client.models.shapes import ANY, is_pydantic
from zkv.client.models.values import Values

IN_ANY_DOCUMENT: Final = (UUID, date)  # after a migration, their texts count also in a document that is no valid model
_NOT_HEX: Final = re.compile(rb"[^0-9a-f]")
_NOT_DECIMAL: Final = re.compile(rb"[e\x80-\xff].*|[^0-9]", re.DOTALL)  # with an exponent, or digits of another script


def parse_text(model: type, kind: type, text: str) -> Any:
    """Return the stored UUID or date that the model's library reads from a text, or else the text."""
    try:
        return Values("naive").store((by_pydantic if is_pydantic(model) else build)(kind, text), ANY, "a text")
    except ValueError, ArithmeticError:
        return text


def may_begin(kind: type, stored: Any, text: bytes) -> bool:
    """Whether a text that is read as this value of a field of class `kind` can begin so. In doubt, it can."""
    if kind is UUID and isinstance(stored, Binary):
        digits = _NOT_HEX.sub(b"", text.lower()).decode()
        return stored.hex().startswith(digits) or f"d{stored.hex()}".startswith(digits)  # "urn:uuid:" has a d
    digits = _NOT_DECIMAL.sub(b"", text.lower()).decode().lstrip("0")
    if kind in (int, Decimal) and isinstance(stored, int | Decimal128):
        number = stored.to_decimal() if isinstance(stored, Decimal128) else Decimal(stored)
        return "".join(map(str, number.as_tuple().digits)).ljust(len(digits), "0").startswith(digits)
    if kind in (date, datetime) and isinstance(stored, datetime) and 1970 < stored.year < 9999:
        days = [f"{date.fromordinal(stored.toordinal() + by):%Y%m%d}" for by in (-1, 0, 1)]  # in any time zone
        seconds = int(stored.replace(tzinfo=stored.tzinfo or UTC).timestamp())
        return any(one.startswith(digits[: len(one)]) for one in (*days, str(seconds), str(seconds - 1)))
    return True
