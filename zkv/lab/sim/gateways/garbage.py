"""Deletes all keys and documents through the gateways, and finds the rows that remain."""

from contextlib import suppress

from zkv.client.aio import AsyncClient
from zkv.documents.store.layout import keys
from zkv.errors import NoSuchTable
from zkv.gateway.redis.model.rows import generation_of_page
from zkv.gateway.redis.model.tables import SYSTEM_DATABASE, table_name
from zkv.lab.loads.mongo_indexes import check_indexes
from zkv.lab.loads.mongo_load import MongoLoad
from zkv.lab.loads.redis_load import RedisLoad

_DOCUMENT_KINDS = (keys.DOCUMENT, keys.ENTRY, keys.UNIQUE_ENTRY, keys.PIECE)


async def delete_keys(load: RedisLoad) -> None:
    """Delete each key of all Redis databases, or replace it by a string, which leaves its pages to the sweeper."""
    tables = {info.name for info in (await load.driver.client.shard_map()).tables}
    for load.database in [number for number in range(SYSTEM_DATABASE) if table_name(number) in tables]:
        for key in await load.call("KEYS", "*"):
            await load.call(*load.rng.choice([("DEL", key), ("SET", key, "")]))


async def delete_documents(load: MongoLoad) -> None:
    """Check the indexes of each collection. Then drop it or delete its documents, which must leave no index entry."""
    for name in [
        collection["name"] for collection in await load.read({"listCollections": 1, "filter": {"type": "collection"}})
    ]:
        if not name.startswith("tmp."):  # "tmp." collections belong to commands that have not finished or rolled back
            await check_indexes(load, name)
            await load.command(load.rng.choice([{"delete": name, "deletes": [{"q": {}, "limit": 0}]}, {"drop": name}]))


async def remaining_rows(client: AsyncClient) -> list[bytes]:
    """Return the keys of all remaining pages, documents, index entries and pieces. Rows with a TTL do not count."""
    found: list[bytes] = []
    for table in [info.name for info in (await client.shard_map()).tables]:
        with suppress(NoSuchTable):
            for key in [key async for key, _ in client.scan(table=table) if _is_data(table, key)]:
                entry = await client.get_entry(key, table=table)
                found += [key] if entry is not None and entry.ttl_s is None else []
    return found


def _is_data(table: str, key: bytes) -> bool:
    if table == keys.TABLE:
        return keys.is_in_bucket(key) and keys.kind_of(key) in _DOCUMENT_KINDS
    return table in map(table_name, range(SYSTEM_DATABASE)) and generation_of_page(key) is not None
