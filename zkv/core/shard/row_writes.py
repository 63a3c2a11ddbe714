"""Decides what one write does to one row."""

from collections.abc import Callable
from typing import assert_never

from zkv.core.shard.commands import (
    ConditionError,
    Delete,
    Deleted,
    Failed,
    Increment,
    Incremented,
    Operation,
    Put,
    PutIf,
    Result,
)
from zkv.core.shard.key_layout import VERSION_BYTES, Row, unpack_row
from zkv.core.shard.shard_rows import KEEP_TTL, RowChange

ReadRow = Callable[[bytes], bytes | None]  # by partition key
WriteOutcome = tuple[Result, RowChange | None]

_INT64_MIN, _INT64_MAX = -(2**63), 2**63 - 1
_INTEGER_BYTES_MAX = 20


def apply_write(operation: Operation, version: int, key: bytes, read: ReadRow) -> WriteOutcome:
    """Return the result of one write to the row with this partition key, and the change to make.

    A changed row gets `version`. The change is None if the write fails or deletes a missing row. Nothing is stored.
    """
    if type(operation) is Put:
        return version, RowChange(key, version, operation.value)
    stored = read(key)
    if isinstance(operation, Increment):
        return _increment(key, stored, operation.by, version)
    found = int.from_bytes(stored[:VERSION_BYTES], "big") if stored else 0
    if isinstance(operation, Delete):
        if operation.version not in (-1, found):
            return Failed(ConditionError.VERSION, found), None
        return Deleted(stored is not None, version), RowChange(key, version, None) if stored else None
    assert not isinstance(operation, Put)
    if not isinstance(operation, PutIf):
        assert_never(operation)
    if operation.version != found:
        return Failed(ConditionError.VERSION, found), None
    return version, RowChange(key, version, operation.value)


def _increment(key: bytes, stored: bytes | None, by: int, version: int) -> WriteOutcome:
    """Add `by` to the integer in the row. A missing row counts as 0, and an existing row keeps its TTL."""
    row = unpack_row(stored) if stored else Row(0, b"0")
    number = _parse_integer(row.value)
    if number is None:
        return Failed(ConditionError.NOT_AN_INTEGER, row.version), None
    total = number + by
    if not _INT64_MIN <= total <= _INT64_MAX:
        return Failed(ConditionError.OVERFLOW, row.version), None
    return Incremented(total, version), RowChange(key, version, b"%d" % total, KEEP_TTL if stored else 0)


def _parse_integer(value: bytes) -> int | None:
    """Parse a 64-bit decimal integer as `increment` stores it. None for all else (no spaces or leading zeros)."""
    digits = value[1:] if value[:1] == b"-" else value
    if not digits.isdigit() or len(value) > _INTEGER_BYTES_MAX or (digits[:1] == b"0" and value != b"0"):
        return None
    number = int(value)
    return number if _INT64_MIN <= number <= _INT64_MAX else None
