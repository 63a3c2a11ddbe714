"""`$sample` gives each document about the same chance, and reads few of them."""

from collections import Counter
from typing import Any

import bson
import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.documents.store.layout import limits


def sample(shop: Shop, size: int) -> list[Any]:
    cursor = shop.run(shop.client.aggregate(USERS, [{"$sample": {"size": size}}]))
    ids = [bson.decode(content)["_id"] for content in shop.run(cursor.next_batch(1_000))]
    assert len(set(ids)) == len(ids)
    return ids


def assert_uniform(shop: Shop, ids: list[int]) -> None:
    """Pearson's statistic is near the number of documents."""
    counts = Counter(one for _ in range(len(ids) * 3) for one in sample(shop, 5))
    assert sorted(counts) == ids
    assert sum((count - 15) ** 2 / 15 for count in counts.values()) < 1.5 * len(ids)


@pytest.mark.parametrize("is_sharded", [False, True])
def test_each_document_has_the_same_chance(is_sharded: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SAMPLED_ROWS_MIN", 0)
    monkeypatch.setattr(limits, "SAMPLED_FACTOR", 10)
    monkeypatch.setattr(limits, "PAGE_ROWS", 3)
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    ids = [*range(60), *(2**power for power in range(10, 50))]  # dense, then sparse
    shop.insert(*({"_id": one} for one in ids))
    sample(shop, 1)
    shop.run(shop.client.delete(USERS, [{"q": {"_id": {"$lt": 15}}, "limit": 0}]))
    newer = list(range(2**50, 2**50 + 20))
    shop.insert(*({"_id": one} for one in newer))
    assert_uniform(shop, [*ids[15:], *newer])


def test_new_documents_between_old_ones_come_too() -> None:
    shop = Shop()
    shop.insert(*({"_id": 100 * number} for number in range(300)))
    sample(shop, 1)
    shop.insert(*({"_id": number} for number in range(1, 11)))
    assert set(range(1, 11)) <= {one for _ in range(300) for one in sample(shop, 10)}


def test_a_later_sample_reads_few_documents(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PAGE_ROWS", 10)
    shop = Shop()
    shop.insert(*({"_id": number} for number in range(1_000)))
    assert shop.requests_of(lambda: sample(shop, 3)) > 100
    assert shop.requests_of(lambda: sample(shop, 3)) < 10


def test_a_small_collection_gives_all_that_it_has() -> None:
    shop = Shop()
    shop.insert(*({"_id": number} for number in range(300)))
    assert len(sample(shop, 5)) == 5
    shop.run(shop.client.delete(USERS, [{"q": {"_id": {"$gte": 3}}, "limit": 0}]))
    assert sorted(sample(shop, 5)) == [0, 1, 2]
