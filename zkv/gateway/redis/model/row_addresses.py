"""The addresses of rows and pages, by which values in memory refer to what is stored."""

from typing import NamedTuple


class RowAddress(NamedTuple):
    """A row: the number of the database and the key of the row in its table."""

    database: int
    key: bytes


class PagesOfKey(NamedTuple):
    """Names the pages of one value, by the address of the key's metadata row and the generation of the value."""

    metadata: RowAddress
    generation: bytes
