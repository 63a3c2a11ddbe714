"""Replays what a real MongoDB answered to updates and aggregations. The answers lie beside the project."""

import importlib.util
import json
from collections.abc import Callable
from types import ModuleType
from typing import Any

import pytest
from bson import Int64, ObjectId, decode, encode

from tests.documents.listed import Listed, results_of
from tests.shared_data import SHARED
from zkv.documents.aggregation import compile_pipeline
from zkv.documents.environment import Environment
from zkv.documents.errors import DocumentError
from zkv.documents.query import compile_filter, compile_sort, equalities
from zkv.documents.updates import compile_update

GOLDEN = SHARED / "mongo" / "golden"
ENVIRONMENT = Environment(1_600_000_000_000, ObjectId, lambda: 0.5)
DIFFERENCES: dict[
    str, str
] = {}  # the tests that fail, with the name of their difference in docs/reference/compatibility.md
ONE = {"$numberInt": "1"}
COUNT_DOCUMENTS = {"$group": {"_id": ONE, "n": {"$sum": ONE}}}

Document = dict[str, Any]


class Collections:
    """The documents of a test in dictionaries, without indexes and limits."""

    def __init__(self) -> None:
        self.documents: dict[str, list[Document]] = {}

    def run(self, command: Document) -> Document:
        verb = next(iter(command))
        commands: dict[str, Callable[[str, Document], Document]] = {
            "drop": self.drop,
            "dropDatabase": self.drop,
            "insert": self.insert,
            "update": self.update,
            "find": self.find,
            "aggregate": self.aggregate,
        }
        return {**commands[verb](command[verb], command), "ok": 1.0}

    def drop(self, name: object, command: Document) -> Document:
        self.documents = {
            kept: found for kept, found in self.documents.items() if isinstance(name, str) and kept != name
        }
        return {}

    def insert(self, name: str, command: Document) -> Document:
        documents = [decode(encode(document)) for document in command["documents"]]  # with `_id` first
        self.documents.setdefault(name, []).extend(documents)
        return {"n": len(command["documents"])}

    def update(self, name: str, command: Document) -> Document:
        reply: Document = {"n": 0, "nModified": 0}
        for index, statement in enumerate(command["updates"]):
            try:
                self.run_update(name, index, statement, reply)
            except DocumentError as error:
                return {**reply, "writeErrors": [{"index": index, "code": error.code}]}
        return reply

    def run_update(self, name: str, index: int, statement: Document, reply: Document) -> None:
        update = compile_update(statement["u"], statement.get("arrayFilters", ()), constants=statement.get("c"))
        condition = compile_filter(statement["q"])
        documents = self.documents.setdefault(name, [])
        places = [place for place, document in enumerate(documents) if condition.matches(document)]
        if not places and statement.get("upsert"):
            new = update.apply(decode(encode(equalities(statement["q"]))), ENVIRONMENT, is_insert=True)
            documents.append({"_id": ObjectId(), **new})
            reply["n"] += 1
            reply.setdefault("upserted", []).append({"index": index, "_id": documents[-1]["_id"]})
        for place in places if statement.get("multi") else places[:1]:
            old = documents[place]
            documents[place] = decode(encode(update.apply(old, ENVIRONMENT, position=condition.position(old))))
            reply["n"] += 1
            reply["nModified"] += encode(old) != encode(documents[place])

    def select(self, name: str, query: Document, sort: Document, skip: int, limit: int) -> list[Document]:
        found = list(filter(compile_filter(query).matches, self.documents.get(name, [])))
        if sort:
            found.sort(key=compile_sort(sort))
        return found[skip : skip + limit if limit else None]

    def find(self, name: str, command: Document) -> Document:
        return self.cursor(name, command, self.select(name, command["filter"], command.get("sort", {}), 0, 0))

    def aggregate(self, name: str, command: Document) -> Document:
        pipeline = compile_pipeline(command["pipeline"], command.get("let"))
        foreign = Listed(self.documents)
        documents = self.select(name, *pipeline.pushed)
        results = results_of(pipeline.run(documents, foreign, ENVIRONMENT, None))
        if pipeline.counting is not None:
            assert results_of(pipeline.run_count(len(documents), foreign, ENVIRONMENT, None)) == results
        if pipeline.output is not None:
            self.documents[pipeline.output.collection] = results
            results = []
        return self.cursor(name, command, results)

    @staticmethod
    def cursor(name: str, command: Document, results: list[Document]) -> Document:
        return {"cursor": {"firstBatch": results, "id": Int64(0), "ns": f"{command['$db']}.{name}"}}


def load_replay() -> ModuleType:
    """Return the script that compares answers."""
    spec = importlib.util.spec_from_file_location("replay", GOLDEN / "replay.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def is_relevant(test: Document) -> bool:
    """Return whether the test updates or aggregates more than `count_documents`, and `Collections` can run it."""
    commands = [step["command"] for step in test["steps"]]
    verbs = {next(iter(command)) for command in commands}
    has_plain_finds = all(set(command) <= {"find", "filter", "sort"} for command in commands if "find" in command)
    stages = [stage for command in commands for stage in command.get("pipeline", ())]
    changes = "update" in verbs or any("$match" not in stage and stage != COUNT_DOCUMENTS for stage in stages)
    return changes and has_plain_finds and verbs <= {"drop", "dropDatabase", "insert", "update", "find", "aggregate"}


def first_difference(replay: ModuleType, test: Document) -> Document | None:
    """Return the first command that gets another answer than from MongoDB."""
    collections = Collections()
    for step in test["steps"]:
        command = replay.parse(json.dumps(step["command"]))
        try:
            reply = collections.run({**decode(encode(command)), "$db": step["db"]})
            got = {"reply": replay.plain(decode(encode(reply)))}
        except DocumentError as error:
            got = {"error": {"code": error.code}}
        if replay.is_wrong(step, got):
            return {"asked": step["command"], "got": got}
    return None


@pytest.mark.skipif(not GOLDEN.exists(), reason="needs public test data: the answers of MongoDB")
def test_updates_and_aggregations_answer_as_mongodb() -> None:
    replay = load_replay()
    tests = list(filter(is_relevant, replay.tests([str(name) for name in sorted(GOLDEN.glob("*.jsonl.gz"))])))
    found = {test["test"]: difference for test in tests if (difference := first_difference(replay, test)) is not None}
    assert len(tests) > 150
    assert found.keys() == DIFFERENCES.keys(), found
