"""The parts of `python -m tools.search_quality` that need no server."""

from math import log2
from random import Random

from tools.search_quality import ndcg, read_collection


def test_ndcg_compares_the_places_with_the_best_ones() -> None:
    assert [ndcg(found, {1}) for found in ([1, 2], [2, 1], [2], [])] == [1, 1 / log2(3), 0, 0]
    assert ndcg(list(range(10)), set(range(50))) == 1


def test_judgements_name_a_query_by_its_place(tmp_path) -> None:
    (tmp_path / "cran.all.2").write_text(".I 1\n.T\nwings\n.A\nsmith\n.W\nthe flow\nof air\n.I 2\n.W\nflow\n")
    (tmp_path / "CRAN.QRY").write_text(".I 001\n.W\nwhat are wings\n.I 004\n.W\nthe flow of air .\n")
    (tmp_path / "cranqrel").write_text("1 1 2\n2 2 3\n2 1 -1\n")
    texts, queries = read_collection(tmp_path, Random(1))
    assert texts == {1: "wings the flow of air", 2: "flow"}
    assert queries["all words"] == [(["wings"], {1}), (["flow", "air"], {2})]
    assert queries["the 2 rarest words"][1] == (["air", "flow"], {2})
