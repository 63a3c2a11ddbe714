"""The shortcuts that leave documents unread or undecoded still see each document as its model reads it."""

from pathlib import PurePosixPath

from pydantic import BaseModel

from tests.client.models.memory_database import holding


class Thing(BaseModel):
    id: int
    rank: int = 0
    path: PurePosixPath = PurePosixPath("default/x")


def test_first_of_a_sort_are_those_of_the_model() -> None:
    things = holding(Thing, *({"rank": str(number)} for number in range(5, 60)), {"rank": 7}, {})
    assert [one.rank for one in things.find().sort("rank").limit(5)] == [0, 5, 6, 7, 7]
    assert [one.rank for one in things.find().sort("rank", -1).limit(2)] == [59, 58]


def test_pattern_finds_a_default_and_a_text_that_is_read_as_another() -> None:
    things = holding(Thing, {"path": "a/x"}, {"path": "b//x/"}, {"path": "c/y"}, {}, indexes=["path"])
    spec = {"path": {"$regex": "[a-z]/x$"}}
    assert sorted(one.id for one in things.find(spec)) == [0, 1, 3]
    assert things.count_documents(spec) == 3


def test_group_counts_the_values_of_the_model() -> None:
    things = holding(Thing, *[{"rank": 1}, {"rank": "1"}, {"rank": 0}, {}] * 20)
    assert sorted(tuple(one.values()) for one in things.aggregate([{"$sortByCount": "$rank"}])) == [(0, 40), (1, 40)]
