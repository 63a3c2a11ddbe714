"""Sorts, joins and groups of 500 MB, and the gateway's memory: `python -m tools.growth.pipelines`.

The collection `big` has documents of 4,000 bytes, and no index beside that of `_id`. Each document of `small` names one
of them. Each result is compared with the document that it must be. It needs 1.5 GB in TMPDIR.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice, zip_longest
from random import Random
from typing import Annotated, Any

import pymongo
from pymongo.database import Database

from tools.harness import Bench, benchmark
from tools.harness.usage import (
    usage_of,
)

Document = dict[str, Any]

_DOCUMENT_BYTES = 4_000
_BATCH = 500
_MEMORY_MB_MAX = 500
_TEXTS = Random(1).randbytes(1_000_000).hex()


class Shop:
    """The two collections. `ranks` is a permutation of the `_id`s."""

    def __init__(self, database: Database[Document], count: int) -> None:
        self.database = database
        self.ranks = Random(2).sample(range(count), count)
        self.by_rank = sorted(range(count), key=self.ranks.__getitem__)

    def big(self, number: int) -> Document:
        """The document with this `_id`."""
        start = number * 7_919 % (len(_TEXTS) - _DOCUMENT_BYTES)
        return {"_id": number, "rank": self.ranks[number], "text": _TEXTS[start : start + _DOCUMENT_BYTES - 35]}

    def fill(self) -> None:
        """Insert all documents."""
        small = ({"_id": number, "to": rank} for number, rank in enumerate(self.ranks))
        for name, documents in (("big", map(self.big, range(len(self.ranks)))), ("small", small)):
            while batch := list(islice(documents, _BATCH)):
                self.database[name].insert_many(batch)

    def sorted_find(self) -> tuple[Iterable[Document], Iterator[Document]]:
        """The results, and the expected ones; as in the following methods."""
        return self.database.big.find(sort=[("rank", 1)]), map(self.big, self.by_rank)

    def sort_stage(self) -> tuple[Iterable[Document], Iterator[Document]]:
        """A sort by a computed field."""
        stages: list[Document] = [{"$set": {"n": {"$subtract": [0, "$rank"]}}}, {"$sort": {"n": 1}}, {"$unset": "n"}]
        return self.database.big.aggregate(stages), map(self.big, reversed(self.by_rank))

    def join_by_id(self) -> tuple[Iterable[Document], Iterator[Document]]:
        """Each document of `big`, in random order, by its `_id`."""
        return self._joined("_id"), map(self.big, self.ranks)

    def join_without_index(self) -> tuple[Iterable[Document], Iterator[Document]]:
        """Each document of `big` by its rank."""
        return self._joined("rank"), map(self.big, range(len(self.ranks)))

    def group_and_out(self) -> tuple[Iterable[Document], Iterator[Document]]:
        """A group for each document, which keeps it whole."""
        group = {"$group": {"_id": "$rank", "one": {"$first": "$$ROOT"}}}
        self.database.big.aggregate(
            [group, {"$project": {"end": {"$substrBytes": ["$one.text", 3_950, 8]}}}, {"$out": "ends"}]
        )
        ends = ({"_id": rank, "end": self.big(number)["text"][3_950:3_958]} for rank, number in enumerate(self.by_rank))
        return self.database.ends.find(sort=[("_id", 1)]), ends

    def _joined(self, field: str) -> Iterable[Document]:
        join = {"$lookup": {"from": "big", "localField": "to", "foreignField": field, "as": "found"}}
        return self.database.small.aggregate([join, {"$unwind": "$found"}, {"$replaceWith": "$found"}])


ROWS: dict[str, Callable[[Shop], tuple[Iterable[Document], Iterator[Document]]]] = {
    "find with a sort": Shop.sorted_find,
    "$sort": Shop.sort_stage,
    "$lookup by _id": Shop.join_by_id,
    "$lookup without an index": Shop.join_without_index,
    "$group and $out": Shop.group_and_out,
}


@benchmark
def measure(bench: Bench, mb: Annotated[int, "the size of the collection"] = 500) -> None:
    """Run each row."""
    cluster = bench.cluster(1, gateways=1)
    shop = Shop(bench.enter(pymongo.MongoClient[Document](cluster.mongo_uri)).shop, mb * 10**6 // _DOCUMENT_BYTES)
    shop.fill()
    gateway = partial(usage_of, cluster.pid("gateway1"))
    bench.log(f"{len(shop.ranks):,} documents; the gateway's peak is {gateway().peak_bytes / 1e6:.0f} MB")
    for name, row in ROWS.items():
        before_s, wrong = gateway().cpu_s, sum(found != expected for found, expected in zip_longest(*row(shop)))
        bench.record(name, {"cpu_s": gateway().cpu_s - before_s, "peak_mb": gateway().peak_bytes / 1e6})
        bench.at_most(f"{name}: wrong or missing results", wrong, 0)
    bench.at_most("the gateway's peak memory in MB", gateway().peak_bytes / 1e6, _MEMORY_MB_MAX)
