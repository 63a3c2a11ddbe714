"""No shortcut of the planner changes the result of a pipeline. These tests need no real server."""

from collections.abc import Iterator
from contextlib import closing, nullcontext
from typing import Any

import pytest

from tests.differential.mongo_programs import Document, Program, program
from tests.differential.mongo_servers import Client, in_memory
from tests.differential.notation import show
from tests.differential.plain_pipelines import PlainPipelines, StageFailed
from tests.differential.planned_programs import planned_program
from tests.differential.small_limits import small_limits

SEEDS = [0, *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 20)]]
DRAWS = {
    "sample": [{"$sample": {"size": 1}}],
    "field": [{"$limit": 1}, {"$set": {"r": {"$rand": {}}}}],
    "filter": [{"$match": {"$expr": {"$lt": [{"$rand": {}}, 0.5]}}}],
    "nested": [{"$limit": 1}, {"$unionWith": {"coll": "c", "pipeline": [{"$sample": {"size": 1}}]}}],
}


@pytest.fixture
def client() -> Iterator[Client]:
    with in_memory() as server, closing(server.link()) as link:
        yield Client(link, "test")


def comparable(value: Any) -> Any:
    """The results of a join, in the field `j`, have no defined order."""
    if not isinstance(value, dict) or "j" not in value:
        return value
    joined = value["j"]
    return value | {"j": sorted(map(comparable, joined), key=show) if isinstance(joined, list) else comparable(joined)}


def compare(client: Client, given: Program) -> int:
    """Check the pipelines of a program, and return how many of them have a result."""
    if given.is_sharded:
        client.ask({"shardCollection": "test.c", "key": {"_id": "hashed"}, "$db": "admin"})
    for number, index in enumerate(given.indexes):
        client.ask({"createIndexes": "c", "indexes": [{**index, "name": f"i{number}"}]})
    client.ask({"insert": "c", "documents": given.documents, "ordered": False})
    compared = 0
    for operation in [one for one in given.operations if one["kind"] == "aggregate"]:
        stages, let = operation["pipeline"], operation.get("let", {})
        options = {"collation": operation["collation"]} if "collation" in operation else {}
        try:
            wanted = PlainPipelines(client, **options).run("c", stages, let)
        except StageFailed:
            continue
        reply = client.read_all({"aggregate": "c", "pipeline": stages, "let": let, "cursor": {}, **options})
        assert reply["ok"], f"{reply}: {show(stages)}"
        arranged = list if stages and "$sort" in stages[-1] else sorted
        got, expected = (arranged(show(comparable(one)) for one in found) for found in (reply["found"], wanted))
        assert got == expected, show(stages)
        compared += 1
    return compared


@pytest.mark.parametrize("seed", SEEDS)
def test_pipelines_of_the_random_programs_keep_their_results(client: Client, seed: int) -> None:
    assert compare(client, program(seed))


@pytest.mark.parametrize("seed", SEEDS)
def test_pipelines_that_invite_shortcuts_keep_their_results(client: Client, seed: int) -> None:
    count = 50 if seed else 12
    with small_limits() if seed % 3 == 1 else nullcontext():
        assert compare(client, planned_program(seed, count)) > 0.8 * count


def test_join_selects_among_given_documents_before_its_other_stages(client: Client) -> None:
    rates = {"$documents": [{"code": "EUR"}, {"code": ["GBP", "GIP"]}, {}]}
    join = {"localField": "currency", "foreignField": "code", "pipeline": [rates, {"$limit": 1}], "as": "j"}
    orders = {"$documents": [{"currency": "GBP"}, {"currency": "KWD"}, {}]}
    found = client.read_all({"aggregate": 1, "pipeline": [orders, {"$lookup": join}], "cursor": {}})["found"]
    assert [one["j"] for one in found] == [[{"code": ["GBP", "GIP"]}], [], [{}]]


@pytest.mark.parametrize("options", [{}, {"let": {"v": "$g"}}, {"localField": "g", "foreignField": "g"}])
@pytest.mark.parametrize("in_view", [False, True])
@pytest.mark.parametrize("draw", DRAWS)
def test_join_draws_for_each_document(client: Client, draw: str, in_view: bool, options: Document) -> None:
    client.ask({"insert": "c", "documents": [{"_id": number, "g": 1} for number in range(12)]})
    client.ask({"create": "view", "viewOn": "c", "pipeline": DRAWS[draw]})
    source = {"from": "view", "pipeline": []} if in_view else {"from": "c", "pipeline": DRAWS[draw]}
    stages = [{"$lookup": {**source, **options, "as": "j"}}, {"$group": {"_id": "$j"}}]
    assert len(client.read_all({"aggregate": "c", "pipeline": stages, "cursor": {}})["found"]) > 1
