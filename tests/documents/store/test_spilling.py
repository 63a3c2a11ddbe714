"""Sorts, groups and joins give the same results in bounded memory, and leave no temporary file."""

import errno
import gc
import os
from collections.abc import Iterator
from io import BytesIO
from typing import Any

import bson
import pytest
from bson import Decimal128, ObjectId, Regex

from tests.documents.store.shop import USERS, Shop
from zkv.documents import limits
from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import held_bytes
from zkv.documents.spilling.temporary_files import File
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Namespace
from zkv.net import machine

OTHERS = Namespace("shop", "others")
VALUES = [1, 1.0, 2, float("nan"), Decimal128("2.5"), "a", None, [1, "a"], {"x": 1}, {"$gt": 0}, Regex("a"), [[1]], []]
COUNT = 60


class Spilling(Shop):
    """`files`: the temporary ones."""

    def __init__(self) -> None:
        self.files: list[BytesIO] = []
        self.kind = BytesIO
        super().__init__()
        self.insert(*({"_id": one, "k": VALUES[one % 13], "g": one % 7, "text": "x" * 900} for one in range(COUNT)))
        others = [{"_id": one, "k": VALUES[one % 11], "to": one // 2, "text": "y" * 900} for one in range(COUNT)]
        self.run(self.client.insert(OTHERS, [*others, {"_id": -1}]))

    def new_client(self) -> DocumentStore:
        environment = Environment(0, ObjectId, self.random.random, self._new_file)
        return DocumentStore(lambda: environment._replace(now_ms=self.now_ms), runs_together=True)

    def _new_file(self) -> File:
        self.files.append(self.kind())
        return self.files[-1]

    def results(self, stages: list[Any]) -> list[bytes]:
        cursor = self.run(self.client.aggregate(USERS, stages))
        found: list[bytes] = []
        while not cursor.is_exhausted:
            found += self.run(cursor.next_batch(7))
        return found


def joined(**spec: Any) -> list[Any]:
    stage = "$graphLookup" if "startWith" in spec else "$lookup"
    ids = {"$sortArray": {"input": "$j._id", "sortBy": 1}}
    return [{stage: {"from": "others", "as": "j", **spec}}, {"$project": {"j": ids}}]


BY_ID = {"$sort": {"_id": 1}}
ACCUMULATED = {
    "all": {"$push": "$$ROOT"},
    "first": {"$first": "$_id"},
    "top": {"$topN": {"n": 2, "sortBy": {"k": -1, "_id": 1}, "output": "$missing"}},
}
SPILLED: dict[str, list[Any]] = {
    "sort of the query": [{"$sort": {"k": -1}}],
    "sort with a limit": [{"$sort": {"k": 1}}, {"$skip": 3}, {"$limit": 40}],
    "sort stage": [{"$set": {"n": 1}}, {"$sort": {"k": 1, "g": -1}}],
    "many groups": [{"$group": {"_id": ["$k", "$g"], "one": {"$last": "$$ROOT"}}}, BY_ID],
    "large groups": [{"$group": {"_id": "$g", **ACCUMULATED}}, BY_ID],
    "buckets": [{"$bucketAuto": {"groupBy": "$g", "buckets": 3, "output": {"ids": {"$push": "$_id"}}}}],
    "windows": [{"$setWindowFields": {"partitionBy": "$g", "output": {"n": {"$sum": "$_id"}}}}],
}
JOINS: dict[str, list[Any]] = {
    "fields": joined(localField="k", foreignField="k"),
    "filter": joined(localField="g", foreignField="to", pipeline=[{"$match": {"to": {"$ne": 1}}}]),
    "let": joined(let={"k": "$k"}, pipeline=[{"$match": {"$expr": {"$eq": ["$k", "$$k"]}}}]),
    "no equality": joined(let={"g": "$g"}, pipeline=[{"$match": {"$expr": {"$lt": ["$to", "$$g"]}}}]),
    "graph": joined(startWith="$g", connectFromField="_id", connectToField="to", maxDepth=2),
    "nested": joined(localField="g", foreignField="to", pipeline=joined(localField="k", foreignField="k")),
}


@pytest.fixture
def shop() -> Iterator[Spilling]:
    """The collector is off: a file must be closed as soon as its cursor ends."""
    gc.disable()
    yield Spilling()
    gc.enable()


def make_small(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"SPILL_BYTES": 6_000, "SPILL_CHUNK_BYTES": 1_500, "JOIN_VALUES": 12}.items():
        monkeypatch.setattr(limits, name, value)


@pytest.mark.rule(44)
@pytest.mark.parametrize("name", [*SPILLED, *JOINS])
def test_spilled_results_are_equal(shop: Spilling, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    stages = (SPILLED | JOINS)[name]
    expected = shop.results(stages)
    assert not shop.files
    make_small(monkeypatch)
    assert shop.results(stages) == expected
    assert shop.files
    assert all(file.closed for file in shop.files)


@pytest.mark.slow
@pytest.mark.parametrize("name", JOINS)
def test_join_has_equal_results_with_indexes_and_without_a_disk(
    shop: Spilling, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected = shop.results(JOINS[name])
    shop.run(shop.client.create_indexes(OTHERS, [{"key": {"k": 1}}, {"key": {"to": 1}}]))
    assert shop.results(JOINS[name]) == expected
    monkeypatch.setattr(limits, "STAGE_BYTES_MAX", 40_000)
    shop.client = shop.client.without_disk()
    assert shop.results(JOINS[name]) == expected
    assert not shop.files


def test_unwound_join_can_exceed_the_limit_of_an_array(shop: Spilling, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STAGE_BYTES_MAX", 20_000)
    join = {"$lookup": {"from": "others", "let": {"g": "$g"}, "pipeline": [{"$set": {"g": "$$g"}}], "as": "j"}}
    with pytest.raises(DocumentError, match="match one document"):
        shop.results([{"$limit": 2}, join, {"$count": "n"}])
    assert shop.results([{"$limit": 2}, join, {"$unwind": "$j"}, {"$count": "n"}]) == [bson.encode({"n": 122})]


def test_join_reads_by_an_index_in_batches(shop: Spilling) -> None:
    shop.run(shop.client.insert(OTHERS, [{"_id": one} for one in range(100, 5_000)]))
    assert shop.requests_of(lambda: shop.results(joined(localField="_id", foreignField="_id"))) <= 8


def test_join_without_an_index_reads_its_collection_once(shop: Spilling, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "JOIN_VALUES", 12)
    assert shop.requests_of(lambda: shop.results(joined(localField="_id", foreignField="to"))) <= 5


@pytest.mark.parametrize("name", ["sort of the query", "sort stage", "many groups", "large groups"])
def test_stage_without_a_disk_is_refused(shop: Spilling, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    make_small(monkeypatch)
    monkeypatch.setattr(limits, "STAGE_BYTES_MAX", 25_000)
    assert shop.results(SPILLED[name])
    shop.client = shop.client.without_disk()
    with pytest.raises(DocumentError, match=r"external s") as refusal:
        shop.results(SPILLED[name])
    assert refusal.value.code == Code.QueryExceededMemoryLimitNoDiskUseAllowed


@pytest.mark.parametrize("name", ["sort of the query", "sort stage", "many groups"])
def test_dropped_cursor_has_kept_little_and_leaves_nothing(
    shop: Spilling, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_small(monkeypatch)
    before = held_bytes()
    cursor = shop.run(shop.client.aggregate(USERS, SPILLED[name]))
    shop.run(cursor.next_batch(1))
    assert held_bytes() - before < 900 * COUNT // 2
    assert not all(file.closed for file in shop.files)
    del cursor
    assert all(file.closed for file in shop.files)


def test_output_does_not_read_what_it_has_written(shop: Spilling, monkeypatch: pytest.MonkeyPatch) -> None:
    make_small(monkeypatch)
    monkeypatch.setattr("zkv.documents.store.layout.limits.PAGE_ROWS", 5)
    shop.results([{"$set": {"_id": {"$add": ["$_id", COUNT]}}}, {"$merge": "users"}])
    assert [one["_id"] for one in shop.find()] == list(range(2 * COUNT))
    assert shop.files


def test_full_disk_is_reported_and_ends_the_cursor(shop: Spilling, monkeypatch: pytest.MonkeyPatch) -> None:
    class Full(BytesIO):
        def write(self, content: Any) -> int:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    make_small(monkeypatch)
    shop.kind = Full
    cursor = shop.run(shop.client.aggregate(USERS, SPILLED["sort stage"]))
    for code, words in ((Code.OutOfDiskSpace, "No space left.*TMPDIR"), (Code.QueryPlanKilled, "earlier batch")):
        with pytest.raises(DocumentError, match=words) as refusal:
            shop.run(cursor.next_batch(1))
        assert refusal.value.code == code


def test_spilled_document_keeps_its_bytes(shop: Spilling, monkeypatch: pytest.MonkeyPatch) -> None:
    values = {"_id": -1, "b": bson.Binary(b"x", 9), "c": bson.Code("f", {"a": 1}), "d": bson.DatetimeMS(2**60)}
    fields = bson.encode(values)[4:-1] + b"\x06u\x00" + b"\x08r\x00\x00" + b"\x08r\x00\x01"
    content = (len(fields) + 5).to_bytes(4, "little") + fields + b"\0"
    shop.run(shop.client.insert(USERS, [content]))
    make_small(monkeypatch)
    assert shop.results([{"$skip": 0}, {"$unset": "text"}, BY_ID])[0] == content


def test_temporary_file_is_private_and_has_no_name() -> None:
    with machine.temporary_file() as file:
        status = os.fstat(file.fileno())
    assert (status.st_mode & 0o777, status.st_nlink) == (0o600, 0)
