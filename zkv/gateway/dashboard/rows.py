"""Lists, reads and edits the rows of a table for the console."""

from collections.abc import Callable
from functools import partial

from zkv.client.aio import AsyncClient
from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan
from zkv.core.formats.tables import is_of_gateways
from zkv.core.shard.large_values.messages import LargeValue, StoredValue, size_of
from zkv.errors import ConditionFailed, InvalidRequest
from zkv.gateway.dashboard.key_search import KeySearch
from zkv.gateway.dashboard.sources import ANY, QUIET_S, Changes, Edit, Shown, changed, scanned_page
from zkv.gateway.dashboard.texts import bytes_of, line_of, preview_of, value_of
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits
from zkv.gateway.redis.model.tables import first_bytes
from zkv.limits import KEY_BYTES_MAX


def ttl_s_of(text: str) -> float | None:
    """Parse the TTL of an edit, such as 30s, into seconds. `never` gives None. Raises InvalidRequest below 1ms."""
    ttl_s = None if text == "never" else a.duration_s(text, "the TTL")
    if ttl_s is not None and ttl_s < 0.001:
        raise InvalidRequest("the TTL must be at least 1ms", advice="give `never` for no TTL")
    return ttl_s


def require_user_table(table: str) -> None:
    """Raise InvalidRequest for an internal table of the gateways, such as that of a Redis database.

    Direct access to its rows would bypass the rules of the gateways.
    """
    if is_of_gateways(table):
        raise InvalidRequest(f"the gateways keep table {table}", advice="open a Redis database or a collection")


class Rows:
    """A table as a `Source`. `client` has the rights of the user."""

    def __init__(self, client: AsyncClient, table: str) -> None:
        self._client = client
        self._table = table

    async def page(self, search: str, cursor: str | None) -> Shown:
        """List the next rows that a search finds, with the `cursor` for further ones.

        The first page begins with the row whose key is exactly the search text, because a scan could find it late.
        """
        wanted = KeySearch(search)
        page_size = wanted.rows_per_read if wanted.is_pattern else limits.CONSOLE_PAGE_ITEMS + 1
        scan = Scan(self._table, prefix=wanted.prefix, cursor=cursor, page_size=page_size, headers=True)
        is_key = 0 < len(wanted.literal) <= KEY_BYTES_MAX
        exact = await self._entry(wanted.literal) if is_key and cursor is None else None
        first = [] if exact is None else [_listed(wanted.literal, exact.value)]

        def show(key: bytes, row: StoredValue) -> Shown | None:
            return _listed(key, row) if key != wanted.literal and wanted.matches(key) else None

        return await scanned_page(self._client, scan, show, first)

    async def item(self, name: str, element: str | None, search: str, cursor: str | None) -> Shown | None:
        """Return the value and TTL of a row, with its version as `seen`, or None if the row does not exist.

        Of a value that is too large to edit, only the beginning is returned.
        """
        key = bytes_of(name)
        entry = await self._entry(key)
        if entry is None:
            return None
        content = value_of(first_bytes(entry.value), size_of(entry.value))
        return {"name": line_of(key), "seen": str(entry.version), "ttl_s": entry.ttl_s, **content}

    async def edit(self, edit: Edit) -> str:
        """Set, delete or expire a row, and return its name. Without `edit.ttl`, a new value keeps the present TTL.

        Raises ConditionFailed unless the row still has the version that the user saw.
        """
        if edit.type is not None or edit.element is not None:
            raise InvalidRequest("a row has no type and no elements")
        key, table = bytes_of(edit.name), self._table
        entry = await self._entry(key)
        version = 0 if entry is None else entry.version
        edit.require_seen(str(version or ""))
        ttl_s = None if edit.ttl is None else ttl_s_of(edit.ttl)
        try:
            if edit.action == "set" and edit.ttl is None and version:
                await self._client.ask(ops.put_keeping_ttl(key, bytes_of(edit.value), table=table, if_version=version))
            elif edit.action == "set":
                await self._client.ask(ops.put(key, bytes_of(edit.value), table=table, if_version=version, ttl_s=ttl_s))
            elif edit.action == "delete" and edit.seen == ANY:
                await self._client.ask(ops.delete(key, table=table))
            elif not version:
                raise changed("was deleted")
            elif edit.action == "delete":
                await self._client.ask(ops.delete(key, table=table, if_version=version))
            else:
                await self._client.ask(ops.expire(key, ttl_s, table=table, if_version=version))
        except ConditionFailed as error:
            raise changed() from error
        return line_of(key)

    def changes(self, search: str) -> Changes:
        """Follow the changes of the rows that a search finds."""
        wanted = KeySearch(search)
        return row_changes(self._client, self._table, wanted.prefix, partial(_change, wanted))

    async def _entry(self, key: bytes) -> ops.VersionedValue | None:
        return await self._client.ask(ops.get_entry(key, table=self._table))


async def row_changes(
    client: AsyncClient, table: str, prefix: bytes, show: Callable[[bytes, StoredValue | None], Shown | None]
) -> Changes:
    """Follow the changes of the rows with a prefix, and yield a list with each change as `show` converts it.

    The list is empty at the start, after QUIET_S without a change, and for a change for which `show` returns None.
    """
    feed = client.watch(prefix or None, table=table, timeout_s=QUIET_S)
    await feed.begin()
    while True:
        yield []
        async for change in feed:
            shown = show(change.key, change.stored)
            yield [] if shown is None else [shown]


def _listed(key: bytes, value: StoredValue) -> Shown:
    more = "…" if isinstance(value, LargeValue) else ""
    return {"name": line_of(key), "preview": preview_of(first_bytes(value)) + more, "bytes": size_of(value)}


def _change(wanted: KeySearch, key: bytes, value: StoredValue | None) -> Shown | None:
    if not wanted.matches(key):
        return None
    return {"name": line_of(key), "change": "deleted"} if value is None else _listed(key, value) | {"change": "written"}
