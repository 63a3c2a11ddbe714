"""The result of `page`, which `queries.paging` reads.

The stored key of a cached function's result names the module of each class among its arguments, so this class stays.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Page[T]:
    """The `items` of one page of a query. `next` is the token for the following page, or None on the last one."""

    items: list[T]
    next: str | None
