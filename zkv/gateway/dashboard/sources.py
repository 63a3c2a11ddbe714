"""The interface of a source, which is a table, a Redis database or a collection, and what all sources share.

An item is a row, a Redis key or a document of a source.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable
from typing import Final, Literal, Protocol

import msgspec

from zkv.client.aio import AsyncClient
from zkv.core.client.scan import Scan
from zkv.core.shard.large_values.messages import StoredValue
from zkv.errors import ConditionFailed
from zkv.gateway.http import limits

Shown = dict[str, object]  # a JSON object for the page
Changes = AsyncGenerator[list[Shown]]  # the first list is empty: it says that each later change follows
ANY: Final = "any"
QUIET_S: Final = 5.0  # without changes; then a stream sends an empty list, so that rights and connection are checked


class Edit(msgspec.Struct, forbid_unknown_fields=True):
    """A change of one item, as the page sends it. Its texts have the escapes of the module `texts`.

    `seen` is the condition of the edit: the value of `seen` that the user got with the item. If it is empty, the item
    must not exist. ANY sets no condition.
    `ttl` is a time such as 30s, or `never`. None keeps the present TTL.
    `type` is the type of a Redis key, and `element` names the field, member, index or entry to change.
    """

    action: Literal["set", "delete", "expire"]
    name: str
    seen: str
    value: str = ""
    ttl: str | None = None
    type: str | None = None
    element: str | None = None

    def require_seen(self, present: str) -> None:
        """Raise ConditionFailed unless `seen` is ANY or equals `present`, the item's version or digest now.

        `present` is empty if the item does not exist.
        """
        if self.seen not in (present, ANY):
            raise changed("exists already" if not self.seen else "was changed" if present else "was deleted")


class Source(Protocol):
    """A table, Redis database or collection that the console has opened for one request, to search and edit it.

    The methods raise ZkvError.
    """

    async def page(self, search: str, cursor: str | None) -> Shown:
        """Return the next `items` that a search finds, and the `cursor` for further ones.

        The work of a request is bounded, so a page with a cursor can be empty.
        """

    async def item(self, name: str, element: str | None, search: str, cursor: str | None) -> Shown | None:
        """Return the content of the item `name` with the `seen` that an edit needs, or None if it does not exist.

        The other arguments choose elements of a Redis key; other items have none.
        """

    async def edit(self, edit: Edit) -> str:
        """Set, delete or expire one item, and return its name.

        Raises ConditionFailed if the item is no longer as `edit.seen` says.
        """

    def changes(self, search: str) -> Changes:
        """Yield lists of the changes, from now on, of the items that the search finds.

        The first list is empty, and says that each later change follows. Further empty lists come in quiet times.
        """


def changed(how: str = "was changed") -> ConditionFailed:
    """Return the error for an edit that would overwrite something that its user has not seen."""
    return ConditionFailed(f"it {how}" if how == "exists already" else f"it {how} after it was read")


class SearchTime:
    """The deadline of one request's search, CONSOLE_SEARCH_S after this object is created."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._end_s = self._loop.time() + limits.CONSOLE_SEARCH_S

    @property
    def is_over(self) -> bool:
        """Whether the deadline has passed, so that the request must return what it has found so far."""
        return self._loop.time() >= self._end_s


async def scanned_page(
    client: AsyncClient, scan: Scan, show: Callable[[bytes, StoredValue], Shown | None], items: list[Shown]
) -> Shown:
    """Continue a scan and add its rows to `items`, until the page is full or the time of the request is over.

    Returns those `items`, and the `cursor` at which the scan continues. `show` converts a row into an item, or returns
    None to skip the row.
    """
    time = SearchTime()
    while (request := scan.next_request()) is not None:
        page = await client.ask(request)
        scan.add_page(page)
        for row in page.rows:
            if (item := show(row[0], row[2])) is None:
                continue
            if len(items) >= limits.CONSOLE_PAGE_ITEMS:
                return {"items": items, "cursor": scan.cursor}
            items.append(item)
            scan.row_returned(page, row)
        scan.page_returned(page)
        if time.is_over:
            break
    return {"items": items, "cursor": scan.cursor}
