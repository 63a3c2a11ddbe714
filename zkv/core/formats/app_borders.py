"""Which borders of shards in the table `documents` keep the key groups of an app or database together."""

import re
from typing import Final

from zkv.core.formats.apps import DIGITS

_DIGITS: Final = re.compile(rb"[0-9a-f]{%d}" % DIGITS)
_IN_COLLECTION: Final = re.compile(rb"[0-9a-f]{16}(?:!?[0-9a-f]/|/.)", re.DOTALL)  # at a bucket, or at a cut


def border_between_apps(previous: bytes, key: bytes) -> bytes:
    """Return the border above `previous` and below all keys of the app that has `key`, or b"" if there is none."""
    digits = key[:DIGITS]
    return digits if previous < digits and _DIGITS.match(digits) else b""


def can_divide_app(border: bytes) -> bool:
    """Whether the border can separate key groups of one app. One inside a sharded or cut collection does not count."""
    return len(border) > DIGITS and _DIGITS.match(border) is not None and _IN_COLLECTION.match(border) is None
