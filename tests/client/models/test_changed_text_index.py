"""Each release searches by the text index that it declares, whichever one is stored."""

from dataclasses import dataclass
from typing import Any

import pytest

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.copies.both_ways import BothWays
from tests.documents.store.shop import Shop

TEXTS = [("refund", "hello"), ("hello", "refund"), ("refund late", "refund"), ("running", "late"), ("run", "x")]
INDEXES = {
    "subject": zkv.Index([("subject", "text")]),
    "both": zkv.Index([("subject", "text"), ("body", "text")]),
    "weighted": zkv.Index([("subject", "text"), ("body", "text")], weights={"body": 9}),
    "all": zkv.Index([("$**", "text")]),
    "unstemmed": zkv.Index([("subject", "text")], default_language="none"),
}


@dataclass
class Question:
    id: int
    subject: str
    body: str


def release(shop: Shop, index: str) -> Any:
    return database(shop).collection("questions", Question, indexes=[INDEXES[index]])


def with_index(shop: Shop, index: str) -> Shop:
    release(shop, index).insert_many(Question(id, *texts) for id, texts in enumerate(TEXTS))
    return shop


def results(questions: Any) -> list[Any]:
    found = []
    for text in ("refund", "late refu", "runs "):
        first = questions.search(text).page(1)
        found += [first.items, first.next and questions.search(text).page(5, after=first.next).items]
        found += [questions.search(text).count(), questions.search(text).with_scores().to_list()]
    return [*found, questions.delete_many({"$text": {"$search": "refund -hello"}}).deleted_count]


@pytest.mark.parametrize("stored", INDEXES)
@pytest.mark.parametrize("declared", INDEXES)
def test_search_gives_what_the_declared_index_would(stored: str, declared: str) -> None:
    expected = results(release(with_index(Shop(), declared), declared))
    assert results(release(with_index(Shop(), stored), declared)) == expected


@pytest.mark.parametrize(("stored", "declared"), [("subject", "both"), ("both", "subject")])
def test_copy_follows_the_declared_index(stored: str, declared: str) -> None:
    both = BothWays()
    with_index(both.shop, stored)
    questions = both.copied.collection("questions", Question, indexes=[INDEXES[declared]])
    assert results(questions) == results(release(with_index(Shop(), declared), declared))
    assert both.pool.answered


@pytest.mark.rule(119)
def test_search_finds_the_words_of_a_new_field() -> None:
    assert release(with_index(Shop(), "subject"), "both").search("refund").count() == 3


def test_index_with_further_fields_still_narrows_a_search() -> None:
    explained = release(with_index(Shop(), "both"), "subject").search("refund").explain()
    assert explained["executionStats"]["totalDocsExamined"] == 3
