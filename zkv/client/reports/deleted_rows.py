"""Decides when a table is rewritten. DuckDB keeps the space of each deleted row until then."""

from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec

SIZE: Final = "size"  # the column that has the bytes of its row as JSON
_DELETED_BYTES_MIN: Final = 2 * 1024 * 1024  # less is not worth a rewrite


class DeletedRows:
    """Keeps the deleted rows of a table below half of the bytes of the others.

    A deletion tells only how many rows it has found. So each counts as the largest row, until that bound is reached.
    """

    def __init__(self) -> None:
        self._all_bytes = self._deleted_bytes = self._largest = 0

    def add(self, rows: Sequence[Any]) -> None:
        """Give these new rows their size."""
        for row in rows:
            row.size = len(msgspec.json.encode(row))
        sizes = [row.size for row in rows]
        self._all_bytes, self._largest = self._all_bytes + sum(sizes), max([self._largest, *sizes])

    def delete(self, count: int, table: str, execute: Callable[[str], list[Any]]) -> int:
        """Note that rows were deleted, and rewrite the table if that is due. Return how many bytes this has freed."""
        self._deleted_bytes += count * self._largest
        if not self._is_due():
            return 0
        [(live, self._largest)] = execute(f"SELECT coalesce(sum({SIZE}), 0), coalesce(max({SIZE}), 0) FROM {table}")
        self._deleted_bytes = self._all_bytes - int(live)
        if not self._is_due():
            return 0
        execute(f"CREATE OR REPLACE TABLE {table} AS FROM {table}")
        freed, self._deleted_bytes = self._deleted_bytes, 0
        self._all_bytes -= freed
        return freed

    def _is_due(self) -> bool:
        return self._deleted_bytes > max(self._all_bytes // 3, _DELETED_BYTES_MIN)
