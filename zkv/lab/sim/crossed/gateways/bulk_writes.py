"""Commands with several statements by an indexed field, which must have the results that they have one by one."""

from random import Random
from typing import Final

from zkv.lab.loads.driver import DATABASE, Document
from zkv.lab.loads.load import expect
from zkv.lab.loads.mongo_load import MongoLoad, create_indexes

_VALUES: Final = 4
_CUT_SHARE: Final = 0.2


def bulk_indexes(rng: Random) -> list[Document]:
    """Draw the indexes for a collection of `write_in_bulk`."""
    return [{"key": {"lot": 1, "sku": 1}, "name": "sku", "sparse": True, "unique": rng.random() < 0.6}]


async def write_in_bulk(load: MongoLoad, collection: str) -> None:
    """Upsert, move and delete new documents by retryable writes. Raises WrongReply, Unanswered or Refused."""
    lot, counts = load.unique(), dict[int, int]()
    for _ in range(2):
        drawn = [_draw_update(load.rng, lot, counts) for _ in range(load.rng.randint(2, 5))]
        command = {"update": collection, "updates": [statement for statement, _ in drawn]}
        reply = await load.write(command | {"ordered": load.rng.random() < 0.5})
        expect(reply["nModified"], sum(is_found for _, is_found in drawn), f"the changes of {command}")
        if counts and load.rng.random() < _CUT_SHARE:
            await _cut(load, collection)
    found = await load.read({"find": collection, "filter": {"lot": lot}})
    expect(sorted((one["sku"], one["n"]) for one in found), sorted(counts.items()), f"the documents of lot {lot}")
    deletes = [{"q": {"lot": lot, "sku": sku}, "limit": 1} for sku in (*range(_VALUES), 0)]
    expect((await load.write({"delete": collection, "deletes": deletes}))["n"], len(counts), f"the size of lot {lot}")


def _draw_update(rng: Random, lot: str, counts: dict[int, int]) -> tuple[Document, bool]:
    """Draw a statement and apply it to `counts`. Returns it, and whether it finds a document."""
    sku, is_upsert = rng.randrange(_VALUES), rng.random() < 0.7
    moved = rng.choice([sku, *[free for free in range(_VALUES) if free not in counts]])
    is_found = sku in counts
    if is_found or is_upsert:
        counts[moved] = counts.pop(sku, 0) + 1
    update = {"$inc": {"n": 1}, "$set": {"sku": moved}}
    return {"q": {"lot": lot, "sku": sku}, "u": update, "upsert": is_upsert}, is_found


async def _cut(load: MongoLoad, collection: str) -> None:
    """Shard a collection that has documents, which cuts its bucket."""
    if not (await load.command({"collStats": collection})).get("sharded"):
        await load.command(create_indexes(collection, "lot"))
        await load.command({"shardCollection": f"{DATABASE}.{collection}", "key": {"lot": 1}, "$db": "admin"})
