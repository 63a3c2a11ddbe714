"""Deletes the pages that a garbage row names, and all pages below them.

Children are deleted before their branch, and the garbage row last, so another gateway can continue after a crash. Each
commit requires the version of that row: after a restore of an older backup, the pages can be in use again.
"""

from collections.abc import Sequence

from zkv.core.shard.commands import Delete
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.row_store import RowAddress, Rows
from zkv.gateway.redis.model.tree_writes import PageName
from zkv.gateway.redis.protocol import limits


class Garbage:
    """Deletes the pages of one garbage row, as long as that row keeps its version."""

    def __init__(self, rows: Rows, address: RowAddress, version: int) -> None:
        self._rows = rows
        self._address = address
        self._version = version
        self._deleted = 0

    async def delete(self, names: Sequence[PageName]) -> int:
        """Delete the named pages with all pages below them, and then the garbage row. Raises ZkvError.

        It stops early if the garbage row has changed. Returns the number of pages that it has deleted.
        """
        if await self._delete(names):
            await self._rows.delete({self._address: self._version})
        return self._deleted

    async def _delete(self, names: Sequence[PageName]) -> bool:
        """Delete these pages and all pages below them. Returns False if the garbage row has changed."""
        for name in [one for one in names if one.has_pages]:
            address = self._page(name)
            row = (await self._rows.load([address])).rows[address]
            numbers = () if row is None else r.decode_branch(row.value)[0]
            if not await self._delete([PageName(name.level - 1, one, name.level > 1) for one in numbers]):
                return False
        for start in range(0, len(names), limits.SWEEP_ROWS_MAX):
            pages = map(self._page, names[start : start + limits.SWEEP_ROWS_MAX])
            writes = [(database, Delete(key)) for database, key in pages]
            if await self._rows.commit({self._address: self._version}, writes, (), True) is None:
                return False
            self._deleted += len(writes)
        return True

    def _page(self, name: PageName) -> RowAddress:
        database, key = self._address
        part = r.part_of_garbage(key)
        assert part is not None
        return RowAddress(database, r.page_key(r.prefix_of_page(key), part, name.level, name.number))
