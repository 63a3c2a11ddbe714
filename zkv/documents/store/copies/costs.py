"""Estimates of work, in about microseconds. They decide when a copy is loaded or freed, and never change a result.

The unit is counted and not measured, so a process decides alike on each machine, and in the simulator.
"""

from typing import Final

QUERY: Final = 3_000  # that the nodes answer, without its documents and index entries
READ_DOCUMENT: Final = 30  # that such a query examines
SEARCHED_DOCUMENT: Final = 130
READ_ENTRY: Final = 3
REFRESH: Final = 800  # a query that a copy answers
FAILED_REFRESH: Final = 20_000
CHANGE: Final = 100  # for the shard that keeps it and the copy that gets it, without the columns
BEGIN: Final = 1_500  # the requests before a load
LOADED_DOCUMENT: Final = 5
BYTES: Final = 100  # so many bytes of documents cost 1 to load, and 1 to decode
KEY: Final = 5  # of one document in an ordinary column
TEXT: Final = 20  # of one document in a column of words
TEXT_BYTES: Final = 8  # so many bytes of that column cost 1 more
STEP: Final = 10_000  # the most that a copy does for its load and columns while other calls wait


def of_query(documents: int, entries: int, *, is_search: bool) -> int:
    """Return the cost of a query for which the nodes have sent so many documents and index entries."""
    return QUERY + (SEARCHED_DOCUMENT if is_search else READ_DOCUMENT) * documents + READ_ENTRY * entries


def of_load(documents: int, size: int) -> int:
    """Return the cost of loading documents with `size` bytes in all."""
    return BEGIN + LOADED_DOCUMENT * documents + size // BYTES
