"""Pipelines: results and error codes as MongoDB has them, and what the store learns from a pipeline."""

import itertools
from collections.abc import Iterable
from typing import Any

import pytest
from bson import Decimal128, Int64, ObjectId, encode

from tests.documents.listed import Listed, results_of
from zkv.documents import limits
from zkv.documents.aggregation import Find, Pipeline, compile_pipeline
from zkv.documents.aggregation.stage import Item, Wait
from zkv.documents.environment import Environment
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.parallel import at_once

Document = dict[str, Any]
RANDOM = itertools.cycle((0.7, 0.1, 0.4))
ENVIRONMENT = Environment(1_600_000_000_000, ObjectId, RANDOM.__next__)

DOCUMENTS: list[Document] = [
    {"_id": 0, "k": "a", "v": 1, "l": [{"b": 1}, 7]},
    {"_id": 1, "k": "b", "v": 2.5, "l": []},
    {"_id": 2, "k": "a", "v": None},
    {"_id": 3, "v": Int64(3), "o": {"x": 1, "y": 2}},
]
OTHERS: list[Document] = [
    {"_id": 10, "k": "a", "to": 11},
    {"_id": 11, "k": ["a", "b"], "to": 12},
    {"_id": 12, "to": 10},
]

RESULTS: list[tuple[list[Document], list[Document]]] = [
    # $project keeps the order of the document, then come computed fields; arrays are gone through
    (
        [{"$match": {"_id": 0}}, {"$project": {"n": "$v", "l.b": 1, "k": 1}}],
        [{"_id": 0, "k": "a", "l": [{"b": 1}], "n": 1}],
    ),
    ([{"$match": {"_id": 3}}, {"$project": {"o": {"x": 0}, "_id": 0}}], [{"v": Int64(3), "o": {"y": 2}}]),
    ([{"$match": {"_id": 0}}, {"$project": {"_id": 0, "l": {"z": "$v"}}}], [{"l": [{"z": 1}, {"z": 1}]}]),
    # $addFields replaces in place and merges objects
    (
        [{"$match": {"_id": 3}}, {"$addFields": {"v": "$o.x", "o": {"z": 3}, "n": "$missing"}}],
        [{"_id": 3, "v": 1, "o": {"x": 1, "y": 2, "z": 3}}],
    ),
    ([{"$match": {"_id": 3}}, {"$unset": ["v", "o.x"]}], [{"_id": 3, "o": {"y": 2}}]),
    ([{"$match": {"_id": 3}}, {"$replaceRoot": {"newRoot": "$o"}}], [{"x": 1, "y": 2}]),
    # $unwind
    (
        [{"$match": {"_id": 0}}, {"$unwind": {"path": "$l", "includeArrayIndex": "i"}}, {"$project": {"l": 1, "i": 1}}],
        [{"_id": 0, "l": {"b": 1}, "i": Int64(0)}, {"_id": 0, "l": 7, "i": Int64(1)}],
    ),
    ([{"$unwind": "$l"}, {"$count": "n"}], [{"n": 2}]),
    ([{"$unwind": {"path": "$l", "preserveNullAndEmptyArrays": True}}, {"$count": "n"}], [{"n": 5}]),
    # $group: a missing value is null, sums keep the widest type, other types do not count
    (
        [
            {"$group": {"_id": "$k", "s": {"$sum": "$v"}, "a": {"$avg": "$v"}, "p": {"$push": "$v"}}},
            {"$sort": {"_id": 1}},
        ],
        [
            {"_id": None, "s": Int64(3), "a": 3.0, "p": [Int64(3)]},
            {"_id": "a", "s": 1, "a": 1.0, "p": [1, None]},
            {"_id": "b", "s": 2.5, "a": 2.5, "p": [2.5]},
        ],
    ),
    (
        [
            {
                "$group": {
                    "_id": None,
                    "f": {"$first": "$k"},
                    "l": {"$last": "$k"},
                    "m": {"$max": "$v"},
                    "s": {"$addToSet": "$k"},
                }
            }
        ],
        [{"_id": None, "f": "a", "l": None, "m": Int64(3), "s": ["a", "b"]}],
    ),
    (
        [
            {
                "$group": {
                    "_id": None,
                    "t": {"$top": {"sortBy": {"v": -1}, "output": "$_id"}},
                    "n": {"$minN": {"input": "$v", "n": 2}},
                }
            }
        ],
        [{"_id": None, "t": 3, "n": [1, 2.5]}],
    ),
    ([{"$sortByCount": "$k"}, {"$limit": 1}], [{"_id": "a", "count": 2}]),
    (
        [{"$bucket": {"groupBy": "$v", "boundaries": [0, 2, 4], "default": "other"}}],
        [{"_id": 0, "count": 1}, {"_id": 2, "count": 2}, {"_id": "other", "count": 1}],
    ),
    (
        [{"$bucketAuto": {"groupBy": "$_id", "buckets": 2}}],
        [{"_id": {"min": 0, "max": 2}, "count": 2}, {"_id": {"min": 2, "max": 3}, "count": 2}],
    ),
    # joins: a missing value is null and finds missing ones
    (
        [
            {"$lookup": {"from": "others", "localField": "k", "foreignField": "k", "as": "f"}},
            {"$project": {"f": "$f._id"}},
        ],
        [{"_id": 0, "f": [10, 11]}, {"_id": 1, "f": [11]}, {"_id": 2, "f": [10, 11]}, {"_id": 3, "f": [12]}],
    ),
    (
        [
            {"$match": {"_id": 0}},
            {
                "$lookup": {
                    "from": "others",
                    "let": {"mine": "$k"},
                    "pipeline": [{"$match": {"$expr": {"$eq": ["$k", "$$mine"]}}}, {"$project": {"to": 1, "_id": 0}}],
                    "as": "f",
                }
            },
            {"$project": {"f": 1}},
        ],
        [{"_id": 0, "f": [{"to": 11}]}],
    ),
    (
        [
            {"$match": {"_id": 0}},
            {
                "$graphLookup": {
                    "from": "others",
                    "startWith": 10,
                    "connectFromField": "to",
                    "connectToField": "_id",
                    "maxDepth": 1,
                    "depthField": "d",
                    "as": "f",
                }
            },
            {"$project": {"_id": 0, "f._id": 1, "f.d": 1}},
        ],
        [{"f": [{"_id": 10, "d": Int64(0)}, {"_id": 11, "d": Int64(1)}]}],
    ),
    ([{"$unionWith": {"coll": "others", "pipeline": [{"$limit": 2}]}}, {"$count": "n"}], [{"n": 6}]),
    (
        [{"$facet": {"n": [{"$count": "n"}], "first": [{"$limit": 1}, {"$project": {"_id": 1}}]}}],
        [{"n": [{"n": 4}], "first": [{"_id": 0}]}],
    ),
    (
        [{"$redact": {"$cond": [{"$eq": ["$b", 1]}, "$$PRUNE", "$$DESCEND"]}}, {"$limit": 1}],
        [{"_id": 0, "k": "a", "v": 1, "l": [7]}],
    ),
    # windows: the order is by partition
    (
        [
            {"$match": {"_id": {"$lt": 9}}},
            {
                "$setWindowFields": {
                    "partitionBy": "$k",
                    "sortBy": {"_id": 1},
                    "output": {
                        "s": {"$sum": "$_id", "window": {"documents": ["unbounded", "current"]}},
                        "p": {"$push": "$_id", "window": {"range": [-2, "current"]}},
                        "r": {"$rank": {}},
                        "n": {"$shift": {"output": "$_id", "by": 1, "default": "end"}},
                    },
                }
            },
            {"$project": {"s": 1, "p": 1, "r": 1, "n": 1}},
        ],
        [
            {"_id": 3, "s": 3, "p": [3], "r": 1, "n": "end"},
            {"_id": 0, "s": 0, "p": [0], "r": 1, "n": 2},
            {"_id": 2, "s": 2, "p": [0, 2], "r": 2, "n": "end"},
            {"_id": 1, "s": 1, "p": [1], "r": 1, "n": "end"},
        ],
    ),
    ([{"$sample": {"size": 2}}, {"$project": {"_id": 1}}], [{"_id": 1}, {"_id": 2}]),
]

REFUSED: list[tuple[object, int]] = [
    ({}, 14),
    ([{}], 40323),
    ([{"$nosuch": 1}], 40324),
    ([{"$geoNear": {}}], 5860400),
    ([{"$project": {}}], 51272),
    ([{"$project": {"a": 1, "b": 0}}], 31254),
    ([{"$project": {"a": 1, "a.b": 1}}], 31249),
    ([{"$addFields": {"a": 1, "a.b": 1}}], 40176),
    ([{"$group": {"n": {"$sum": 1}}}], 15955),
    ([{"$group": {"_id": None, "n": {"$nosuch": 1}}}], 15952),
    ([{"$sort": {"a": 2}}], 15975),
    ([{"$limit": 0}], 15958),
    ([{"$unwind": "l"}], 28818),
    ([{"$lookup": {"from": "others", "as": "f"}}], 9),
    ([{"$facet": {"a": [{"$out": "x"}]}}], 40600),
    ([{"$out": "x"}, {"$limit": 1}], 40601),
    ([{"$setWindowFields": {"output": {"r": {"$rank": {}}}}}], 5371602),
]


def run_on(pipeline: Pipeline, documents: Iterable[Item], **foreign: list[Document]) -> list[Document]:
    """Return the results for the documents that `pushed` has found."""
    return results_of(pipeline.run(documents, Listed({"others": OTHERS, **foreign}), ENVIRONMENT, None))


def run(pipeline: Pipeline) -> list[Document]:
    """Return the results for all documents. `pushed` must be a `$match` by `_id`, a `$limit` or nothing."""
    found = [one for one in DOCUMENTS if pipeline.pushed.filter.get("_id") in (None, one["_id"], {"$lt": 9})]
    return run_on(pipeline, found[: pipeline.pushed.limit or None])


@pytest.mark.parametrize(("stages", "expected"), RESULTS, ids=str)
def test_pipeline_has_results(stages: list[Document], expected: list[Document]) -> None:
    assert list(map(encode, run(compile_pipeline(stages)))) == list(map(encode, expected))


@pytest.mark.parametrize("stages", [stages for stages, _ in RESULTS if "$sample" not in stages[0]], ids=str)
def test_documents_in_parts_have_the_same_results(stages: list[Document]) -> None:
    pipeline = compile_pipeline([{"$replaceWith": "$$ROOT"}, *stages])
    parts: list[Item] = [item for document in DOCUMENTS for item in (document, Wait(at_once(list)))]
    assert run_on(pipeline, parts) == run_on(pipeline, DOCUMENTS)


@pytest.mark.parametrize("stages", [stages for stages, _ in RESULTS if "$sample" not in stages[0]], ids=str)
def test_spilled_documents_have_the_same_results(stages: list[Document], monkeypatch: pytest.MonkeyPatch) -> None:
    pipeline = compile_pipeline([{"$replaceWith": "$$ROOT"}, *stages])
    expected = run_on(pipeline, DOCUMENTS)
    monkeypatch.setattr(limits, "SPILL_BYTES", 1)
    found = results_of(pipeline.run(DOCUMENTS, Listed({"others": OTHERS}), ENVIRONMENT, ENVIRONMENT.disk))
    order = sorted if any("$group" in stage or "$sortByCount" in stage for stage in stages) else list
    assert order(map(encode, found)) == order(map(encode, expected))


def test_run_ends_when_its_limit_is_reached() -> None:
    documents = iter([{"l": [1]}, {"l": [2, 3]}, {"l": [4]}])
    assert run_on(compile_pipeline([{"$unwind": "$l"}, {"$limit": 2}]), documents) == [{"l": 1}, {"l": 2}]
    assert list(documents) == [{"l": [4]}]


@pytest.mark.parametrize(("stages", "code"), REFUSED, ids=str)
def test_invalid_pipeline_is_refused_with_code(stages: object, code: int) -> None:
    with pytest.raises(DocumentError) as caught:
        compile_pipeline(stages)
    assert caught.value.code == code


def test_first_stages_become_a_query() -> None:
    stages = [
        {"$match": {"a": 1}},
        {"$sort": {"b": 1}},
        {"$match": {"c": 1}},
        {"$limit": 9},
        {"$skip": 2},
        {"$limit": 5},
    ]
    pipeline = compile_pipeline([*stages, {"$match": {"d": 1}}])
    assert pipeline.pushed == Find({"$and": [{"a": 1}, {"c": 1}]}, {"b": 1}, 2, 5)
    assert run_on(pipeline, [{"d": 1}, {"d": 2}]) == [{"d": 1}]


def test_expression_stays_out_of_the_query() -> None:
    pipeline = compile_pipeline(
        [{"$match": {"a": 1, "$expr": {"$eq": [{"$abs": "$b"}, "$$x"]}}}, {"$skip": 1}], {"x": 5}
    )
    assert pipeline.pushed == Find({"a": 1}, {}, 0, 0)
    assert run_on(pipeline, [{"a": 1, "b": value} for value in (5, 6, 5)]) == [{"a": 1, "b": 5}]


def test_counting_pipeline_needs_no_documents() -> None:
    """`count_documents` of the drivers sends this pipeline."""
    pipeline = compile_pipeline([{"$match": {"a": 1}}, {"$group": {"_id": 1, "n": {"$sum": 1}}}])
    assert pipeline.counting is not None
    assert list(pipeline.run_count(7, Listed({}), ENVIRONMENT, None)) == [{"_id": 1, "n": 7}]
    assert list(pipeline.run_count(0, Listed({}), ENVIRONMENT, None)) == []
    assert compile_pipeline([{"$group": {"_id": "$a", "n": {"$sum": 1}}}]).counting is None


def test_other_collections_are_named() -> None:
    inner = {"$lookup": {"from": "b", "localField": "x", "foreignField": "y", "as": "z"}}
    assert compile_pipeline([{"$unionWith": "a"}, {"$facet": {"f": [inner]}}]).foreign == ("a", "b")


def test_lookup_by_equality_evaluates_only_equal_documents() -> None:
    """Applications join by `$expr` and `$eq`. Without an index each pair of documents would be compared."""
    condition = {"$and": [{"$eq": ["$$mine", "$k"]}, {"$lt": [{"$divide": [1, "$n"]}, 1]}]}
    inner = [{"$match": {"$expr": condition}}, {"$project": {"_id": 0, "n": 1}}]
    pipeline = compile_pipeline([{"$lookup": {"from": "f", "let": {"mine": "$v"}, "pipeline": inner, "as": "o"}}])
    foreign = [{"k": 1, "n": 2}, {"k": 2, "n": 0}, {"k": 1.0, "n": 4}]  # n: 0 would fail
    results = run_on(pipeline, [{"v": 1}, {"v": 3}], f=foreign)
    assert results == [{"v": 1, "o": [{"n": 2}, {"n": 4}]}, {"v": 3, "o": []}]


def test_null_joins_documents_without_the_field() -> None:
    pipeline = compile_pipeline([{"$lookup": {"from": "f", "localField": "a", "foreignField": "x.y", "as": "o"}}])
    foreign = [{"_id": 1, "x": []}, {"_id": 2, "x": [{}, {"y": 1}]}, {"_id": 3}, {"_id": 4, "x": {"y": 1}}]
    (result,) = run_on(pipeline, [{}], f=foreign)
    assert [found["_id"] for found in result["o"]] == [2, 3]


def test_joins_query_only_what_they_need() -> None:
    first = {"$lookup": {"from": "a", "localField": "x", "foreignField": "k", "as": "a"}}
    second = {"$lookup": {"from": "a", "localField": "a.next", "foreignField": "_id", "as": "b"}}
    union = {"$unionWith": {"coll": "c", "pipeline": [{"$match": {"n": 1}}, {"$limit": 2}]}}
    foreign = Listed({"a": [{"k": 1, "next": 7}, {"_id": 7}]})
    run = compile_pipeline([first, second, union]).run([{"x": 1}, {"x": [1.0, "s"]}], foreign, ENVIRONMENT, None)
    assert [one["b"] for one in results_of(run)] == [[{"_id": 7}]] * 2
    assert foreign.queries == [
        ("a", Find({"k": {"$in": [1.0, "s"]}})),
        ("a", Find({"_id": {"$in": [7]}})),
        ("c", Find({"n": 1}, limit=2)),
    ]


def test_merge_combines_old_and_new_document() -> None:
    new, old = {"_id": 1, "a": 2}, {"_id": 1, "a": 1, "b": 1}
    results = {
        "merge": {"_id": 1, "a": 2, "b": 1},
        "replace": new,
        "keepExisting": old,
        (): {"_id": 1, "a": 1, "b": 1, "c": 2},
    }
    for action, expected in results.items():
        matched = action or [{"$set": {"c": "$$new.a"}}]
        output = compile_pipeline([{"$merge": {"into": "t", "whenMatched": matched}}]).output
        assert output is not None
        assert output.result_for(old, new, ENVIRONMENT) == expected
        assert output.result_for(None, new, ENVIRONMENT) == new


@pytest.mark.parametrize("last", [{"$sort": {"s": 1}}, {"$group": {"_id": None, "all": {"$push": "$s"}}}], ids=str)
def test_stage_past_its_memory_is_refused(last: Document, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STAGE_BYTES_MAX", 1_000)
    pipeline = compile_pipeline([{"$addFields": {"x": 1}}, last])
    assert len(run_on(pipeline, [{"s": "x" * 100}] * 5)) in (1, 5)
    with pytest.raises(DocumentError) as caught:
        run_on(pipeline, [{"s": "x" * 100}] * 50)
    assert caught.value.code == 292


def test_deep_pipeline_is_refused() -> None:
    deep: object = 1
    for _ in range(100_000):
        deep = {"$not": deep}
    with pytest.raises(DocumentError, match="100 levels"):
        compile_pipeline([{"$project": {"a": deep}}])


def test_decimal_sum_is_exact() -> None:
    pipeline = compile_pipeline([{"$group": {"_id": None, "s": {"$sum": "$v"}}}])
    values = [Decimal128("0.5"), 2.5, 4]
    assert run_on(pipeline, [{"v": value} for value in values]) == [{"_id": None, "s": Decimal128("7.0")}]
