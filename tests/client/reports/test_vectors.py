"""Lists of floats, as the recipe for similar documents uses them."""

from dataclasses import dataclass
from math import inf, nan

import pytest

import zkv
from tests.client.reports.invoices import rows

pytestmark = pytest.mark.cluster


@dataclass
class Answer:
    id: str
    vector: list[float] | None


def test_similar_documents_of_a_tenant(app: zkv.App) -> None:
    answers = app.collection("answers", Answer, per_tenant=True)
    own = Answer("own", [1.0, 0.0])
    query = t"""SELECT id, list_cosine_distance(vector, {own.vector}) AS distance FROM answers
                WHERE id != {own.id} ORDER BY distance LIMIT 5"""
    with app.tenant("b"):
        answers.insert_one(Answer("of another tenant", [1.0, 0.0]))
    with app.tenant("a"):
        others = {"near": [4.0, 3.0], "far": [0.0, 1.0], "zero": [0.0, 0.0], "without": None}
        answers.insert_many([own, *map(Answer, others, others.values())])
        found = dict(rows(app.sql(query)))
        assert list(found) == list(others)
        assert list(found.values()) == pytest.approx([0.2, 1.0, nan, None], nan_ok=True)
        answers.update_one({"id": "far"}, {"$set": {"vector": [2.0, 0.0]}})
        assert rows(app.sql(query))[0] == ("far", 0.0)
        answers.insert_one(Answer("longer", [1.0, 0.0, 0.0]))
        with pytest.raises(zkv.InvalidRequest, match="dimensions"):
            app.sql(query).to_list()


def test_each_number_of_a_list_is_kept_or_refused(app: zkv.App) -> None:
    raw = app.collection("answers", Answer).raw
    vectors = [[0.1, -0.0, 5e-324], [], [1.7e308, 1.7e308], [inf, -inf], [nan, 1.0], [1.0, None]]
    raw.insert_many([{"_id": str(at), "vector": one} for at, one in enumerate(vectors)])
    assert repr(rows(app.sql("SELECT vector FROM answers ORDER BY id"))) == repr([(one,) for one in vectors])
    raw.insert_one({"_id": "flag", "vector": [1.0, True]})
    with pytest.raises(zkv.CodecError, match="does not fit the column `vector`"):
        app.sql("SELECT vector FROM answers").to_list()
