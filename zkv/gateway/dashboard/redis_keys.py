"""Lists, reads and edits the keys of a Redis database for the console.

A search scans the metadata rows of the keys directly. Reads and edits of one key are Redis commands.
"""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan
from zkv.core.shard.large_values.messages import StoredValue, size_of
from zkv.errors import Conflict, InvalidRequest, NoSuchTable, TooLarge
from zkv.gateway.dashboard.key_search import KeySearch
from zkv.gateway.dashboard.redis_commands import Command, RedisCommands
from zkv.gateway.dashboard.redis_types import TYPES, Element
from zkv.gateway.dashboard.rows import row_changes, ttl_s_of
from zkv.gateway.dashboard.sources import ANY, Changes, Edit, Shown, changed, scanned_page
from zkv.gateway.dashboard.texts import bytes_of, digest_of, line_of, preview_of, value_of
from zkv.gateway.http import limits
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.keyspace_event_rows import key_of
from zkv.gateway.redis.model.tables import first_bytes

_ATTEMPTS_MAX: Final = 10  # of an edit, while other clients change other elements of the key


class RedisKeys:
    """A Redis database as a `Source`. `client` and the sessions from `connect` have the rights of the user."""

    def __init__(
        self, client: AsyncClient, table: str, connect: Callable[[], Awaitable[AbstractContextManager[RedisCommands]]]
    ) -> None:
        self._client = client
        self._table = table
        self._connect = connect

    async def page(self, search: str, cursor: str | None) -> Shown:
        """List the keys that a search finds. The key with exactly this name is first.

        The rows are in the order of their hash slots. So the scan reads the whole database, unless the prefix of the
        search has a hash tag, which names the slot.
        """
        wanted, now_ms = KeySearch(search), r.now_ms()
        has_slot = r.hash_tag(wanted.prefix) is not None and len(wanted.prefix) <= r.KEY_BYTES_MAX
        prefix = r.metadata_key(wanted.prefix) if has_slot else None
        page_size = wanted.rows_per_read if search else 2 * limits.CONSOLE_PAGE_ITEMS
        scan = Scan(self._table, prefix=prefix, cursor=cursor, page_size=page_size, headers=True)
        first: list[Shown] = []

        def show(row_key: bytes, row: StoredValue) -> Shown | None:
            key = key_of(row_key)
            is_listed_first = bool(search) and key == wanted.literal
            return _listed(row_key, row, now_ms) if wanted.matches(key) and not is_listed_first else None

        with suppress(NoSuchTable):  # the first write to a database creates its table
            if search and cursor is None and len(wanted.literal) <= r.KEY_BYTES_MAX:
                row_key = r.metadata_key(wanted.literal)
                entry = await self._client.ask(ops.get_entry(row_key, table=self._table))
                first = [*filter(None, [entry and _listed(row_key, entry.value, now_ms)])]
            return await scanned_page(self._client, scan, show, first)
        return {"items": [], "cursor": None}

    async def item(self, name: str, element: str | None, search: str, cursor: str | None) -> Shown | None:
        """Return a key's type and TTL with its string, a page of its elements, or the one `element` that is named.

        Returns None if the key or that element does not exist. `search` and `cursor` choose the page of elements.
        """
        key = bytes_of(name)
        with await self._connect() as redis:
            if await redis("TYPE", key) == b"none":  # WATCH would write a marker
                return None
            seen = await redis.watch(key)  # before the content, so that it is never newer
            kind, ttl_ms = (await redis("TYPE", key)).decode(), await redis("PTTL", key)
            shown: Shown = {"name": line_of(key), "type": kind, "ttl_s": ttl_ms / 1_000 if ttl_ms >= 0 else None}
            if kind == "string":
                value = await redis("GETRANGE", key, 0, limits.CONSOLE_VALUE_BYTES_MAX)
                return shown | {"seen": seen} | value_of(value, max(await redis("STRLEN", key), len(value)))
            if kind not in TYPES:
                return None
            if element is not None:
                value = await TYPES[kind].read(redis, key, bytes_of(element))
                return None if value is None else shown | {"seen": digest_of(value)} | value_of(value)
            shown |= {"seen": seen, "length": await redis(TYPES[kind].length, key)}
            try:
                found, cursor = await TYPES[kind].page(redis, key, KeySearch(search), cursor)
            except TooLarge as error:  # the key can be deleted all the same
                return shown | {"problem": error.what}
        return shown | {"elements": [*map(_element, found)], "cursor": cursor}

    async def edit(self, edit: Edit) -> str:
        """Set, delete or expire a Redis key, or set or delete one element, by WATCH and MULTI. Returns the key's name.

        Raises ConditionFailed if it has changed since the user read it. An edit of an element compares only that
        element. It is tried again if other elements change meanwhile, and raises Conflict after _ATTEMPTS_MAX attempts.
        """
        key = bytes_of(edit.name)
        with await self._connect() as redis:
            if edit.action == "delete" and edit.seen == ANY and edit.element is None:
                await redis("UNLINK", key)
                return line_of(key)
            for _ in range(_ATTEMPTS_MAX):
                version = await redis.watch(key)
                kind = (await redis("TYPE", key)).decode()
                commands = await _commands(redis, edit, key, kind, "" if kind == "none" else version)
                if await redis.transact([*commands, *_expiry(edit, key)]):
                    return line_of(key)
        raise Conflict(f"other clients have changed the key during {_ATTEMPTS_MAX} attempts", advice="try again")

    def changes(self, search: str) -> Changes:
        """Follow the changes of the keys that a search finds. Each write of a key also writes its metadata row."""
        return row_changes(self._client, self._table, b"", partial(_change, KeySearch(search)))


async def _commands(redis: RedisCommands, edit: Edit, key: bytes, kind: str, version: str) -> list[Command]:
    """Check the condition of an edit, and return the commands that make it.

    `version` is that of the key, or empty if the key does not exist. Only an edit with a `type` can create the key.
    """
    value, element = bytes_of(edit.value), None if edit.element is None else bytes_of(edit.element)
    if element is None or edit.type is not None:
        edit.require_seen(version)
    if not version and edit.type is None:
        raise changed("was deleted")
    if element is None and edit.action != "set":
        return [("UNLINK", key)] if edit.action == "delete" else []
    wanted = edit.type or kind
    if kind not in ("none", wanted) or (wanted == "string" and element is not None):
        raise changed("got another type")
    if wanted == "string":
        return [("SET", key, value, "KEEPTTL")]
    if wanted not in TYPES or element is None or edit.action == "expire":
        raise InvalidRequest(f"a key is a string, or has elements and one of the types {', '.join(TYPES)}")
    commands = TYPES[wanted]
    present = await commands.read(redis, key, value if wanted == "set" and not edit.seen else element)
    edit.require_seen(digest_of(present))
    if edit.action == "delete":
        return [] if present is None else commands.delete(key, element)
    return (commands.add if present is None else commands.replace)(key, element, value)


def _expiry(edit: Edit, key: bytes) -> list[Command]:
    if edit.ttl is None:
        return []
    ttl_s = ttl_s_of(edit.ttl)
    return [("PERSIST", key) if ttl_s is None else ("PEXPIRE", key, round(ttl_s * 1_000))]


def _listed(row_key: bytes, row: StoredValue, now_ms: int) -> Shown | None:
    metadata = first_bytes(row)
    found = r.name_of(row_key, metadata, now_ms)
    if found is None:
        return None
    shown: Shown = {"name": line_of(found[0]), "type": found[1]}
    if r.is_string(metadata):
        shown |= {"preview": preview_of(metadata[r.HEADER_BYTES :]), "bytes": size_of(row) - r.HEADER_BYTES}
    return shown


def _element(element: Element) -> Shown:
    """Describe an element for a list. If its name is too long for a URL, it gets a label and cannot be opened."""
    name, value = element
    if len(name) > r.KEY_BYTES_MAX:
        return {"label": preview_of(name), "preview": preview_of(value)}
    return {"name": line_of(name), "preview": preview_of(value), "seen": digest_of(value)}


def _change(wanted: KeySearch, row_key: bytes, row: StoredValue | None) -> Shown | None:
    if not r.is_metadata(row_key) or not wanted.matches(key_of(row_key)):
        return None
    if row is None:
        return {"name": line_of(key_of(row_key)), "change": "deleted"}
    shown = _listed(row_key, row, 0)
    return shown and shown | {"change": "written"}
