"""Reads whole keys from the tables of the Redis databases, whatever their size. See `zkv.gateway.redis.model.rows`."""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from zkv.client.client import Client
from zkv.errors import NoSuchTable, NotPossible
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.collections import Collection
from zkv.gateway.redis.model.missing_rows import MissingPage, OutdatedPage
from zkv.gateway.redis.model.rdb.contents import items_of
from zkv.gateway.redis.model.rdb.files import Record
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.stored_pages import StoredPages
from zkv.gateway.redis.model.tables import DATABASES, table_name
from zkv.moving.redis.comparison import shown


class _Pages:
    """The PageRows of one key. `load` returns the rows with a prefix; it is called only if the key has pages."""

    def __init__(self, load: Callable[[bytes], Mapping[bytes, bytes]]) -> None:
        self._load = load
        self._rows: Mapping[bytes, bytes] | None = None

    def is_known(self, address: RowAddress) -> bool:
        """Return True for every page, because `page` loads rows when it needs them."""
        del address
        return True

    def load(self, addresses: Sequence[RowAddress], ahead: Iterable[RowAddress] = ()) -> None:
        """Do nothing, because every page is known."""

    def page(
        self, address: RowAddress, metadata: RowAddress, decode: Callable[[bytes], Sequence[Any]]
    ) -> Sequence[Any] | None:
        """Return the decoded page at this address, or None if it does not exist. The first call loads all pages."""
        del metadata
        if self._rows is None:
            self._rows = self._load(r.prefix_of_page(address.key))
        return decode(self._rows[address.key]) if address.key in self._rows else None


def _record(database: int, key: bytes, row: bytes, load: Callable[[bytes], Mapping[bytes, bytes]]) -> Record:
    """Decode a Redis key from its metadata `row`, whose row key is `key`. `load` reads its pages.

    If a page is missing or outdated, the record's content is the text "a page is missing".
    """
    name = key[r.SLOT_BYTES + 1 :]
    if r.is_string(row):
        return Record(database, name, row[r.HEADER_BYTES :], r.expiry_of(row))
    metadata = r.decode_metadata(row, partial(StoredPages, _Pages(load), RowAddress(database, key)))
    assert isinstance(metadata.value, Collection)
    try:
        return Record(database, name, items_of(metadata.value), metadata.expires_ms)
    except MissingPage, OutdatedPage:
        return Record(database, name, "a page is missing", metadata.expires_ms)


def read_records(client: Client, database: int, keys: Sequence[bytes]) -> list[Record]:
    """Read whole Redis keys from zkv, and return a Record for each. That of an absent or expired key has no content.

    The reads are not of one moment, so a key that changes meanwhile can appear damaged.
    """
    table, row_keys, now_ms = table_name(database), [r.metadata_key(key) for key in keys], r.now_ms()
    rows: dict[bytes, bytes | None] = {}
    with suppress(NoSuchTable):
        rows = client.mget(row_keys, table=table)

    def load(prefix: bytes) -> dict[bytes, bytes]:
        return dict(client.scan(prefix=prefix, table=table))

    return [
        _record(database, metadata, row, load)
        if (row := rows.get(metadata)) is not None and r.name_of(metadata, row, now_ms)
        else Record(database, key, None)
        for key, metadata in zip(keys, row_keys, strict=True)
    ]


def all_records(client: Client) -> Generator[Record]:
    """Yield the unexpired keys of all Redis databases in zkv, with their values, from one snapshot.

    Raises NotPossible at a damaged key, or another ZkvError.
    """
    names, now_ms = {table.name for table in client.shard_map().tables}, r.now_ms()
    tables = {database: table_name(database) for database in range(DATABASES) if table_name(database) in names}
    if not tables:
        return
    with client.snapshot(*tables.values()) as snapshot:
        for database, table in tables.items():
            records = (_undamaged(one).at(now_ms) for one in _records_of(database, snapshot.scan(table), now_ms))
            yield from (one for one in records if one.content is not None)


def _undamaged(record: Record) -> Record:
    if isinstance(record.content, str):
        what = f"{shown(record.database, record.key)} is damaged: {record.content}"
        raise NotPossible(what, advice="delete the key, or restore a backup")
    return record


def _records_of(database: int, rows: Iterable[tuple[bytes, bytes]], now_ms: int) -> Iterator[Record]:
    """Assemble and yield the unexpired Redis keys from all rows of a table, which must be in the order of keys.

    Only the pages of a renamed key can come before its metadata row.
    """
    waiting: dict[bytes, tuple[bytes, bytes]] = {}  # metadata rows, by the prefix of their pages
    pages: dict[bytes, dict[bytes, bytes]] = {}  # by prefix
    current = b""
    for key, row in rows:
        prefix = b"" if r.is_metadata(key) else r.prefix_of_page(key)
        if prefix != current and current in waiting:
            yield _record(database, *waiting.pop(current), lambda one: pages.pop(one, {}))
        current = prefix
        if prefix in waiting or prefix in pages or prefix == key:  # an owner row is named by its prefix
            pages.setdefault(prefix, {})[key] = row
        elif not prefix and r.name_of(key, row, now_ms):
            record = _record(database, key, row, lambda one: pages.pop(one, {}))
            if isinstance(record.content, str):
                waiting[r.pages_prefix_of(key, row)] = key, row
            else:
                yield record
    for metadata in waiting.values():
        yield _record(database, *metadata, lambda one: pages.pop(one, {}))
