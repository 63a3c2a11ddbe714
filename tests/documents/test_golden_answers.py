"""Queries answer as a real MongoDB did."""

import importlib.util
import json
from collections import defaultdict
from types import ModuleType
from typing import Any

import bson
import pytest

from tests.shared_data import SHARED
from zkv.documents.errors import DocumentError
from zkv.documents.query import compile_filter, compile_projection, compile_sort, distinct_values

GOLDEN = SHARED / "mongo/golden"
PREPARATION = {"drop", "createIndexes", "create"}
QUERIES = {"find", "count", "distinct"}
OF_THE_SERVER = {"batchSize", "singleBatch", "hint", "collation", "min", "max", "returnKey"}
UNKNOWN_FIELD = 40415

Document = dict[str, Any]

pytestmark = pytest.mark.skipif(not GOLDEN.exists(), reason="needs public test data: the answers of MongoDB")


def load_replay() -> ModuleType:
    """Load the program that asks a server these questions. It knows which parts of the answers to compare."""
    spec = importlib.util.spec_from_file_location("replay", GOLDEN / "replay.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def answer(command: Document, documents: list[Document], collection: str) -> Document:
    """Answer a query over these documents as the command does."""
    spec = compile_filter(command.get("filter") or command.get("query") or {})
    found = [document for document in documents if spec.matches(document)]
    if "distinct" in command:
        return {"values": distinct_values(found, command["key"]), "ok": 1.0}
    if command.get("sort"):
        found.sort(key=compile_sort(command["sort"]))
    start = command.get("skip", 0)
    found = found[start : start + command["limit"] if command.get("limit") else None]
    if "count" in command:
        return {"n": len(found), "ok": 1.0}
    if command.get("projection"):
        found = list(map(compile_projection(command["projection"], spec), found))
    return {"cursor": {"firstBatch": found, "id": bson.Int64(0), "ns": collection}, "ok": 1.0}


def is_of_the_server(command: Document, step: Document) -> bool:
    """Whether the answer depends on more than these functions."""
    is_refused = step.get("error", {}).get("code") == UNKNOWN_FIELD or command.get("limit", 0) < 0
    return is_refused or not OF_THE_SERVER.isdisjoint(command)


def differences(replay: ModuleType, test: Document) -> tuple[int, list[str]]:
    """Replay a test up to its first write that is not an insert. Return the number of queries and the differences."""
    collections: defaultdict[str, list[Document]] = defaultdict(list)
    queries = 0
    for step in test["steps"]:
        command = bson.decode(bson.encode(replay.parse(json.dumps(step["command"]))))
        verb = next(iter(command))
        collection = f"{step['db']}.{command[verb]}"
        if verb == "insert" and "writeErrors" not in step.get("reply", {"writeErrors": []}):
            collections[collection] += [{"_id": document.get("_id"), **document} for document in command["documents"]]
        elif verb in QUERIES and not is_of_the_server(command, step):
            queries += 1
            try:
                found = {"reply": replay.plain(answer(command, collections[collection], collection))}
            except DocumentError as error:
                found = {"error": {"code": error.code}}
            if replay.is_wrong(step, found):
                return queries, [f"{test['test']}: {json.dumps(step)}\n{json.dumps(found)}"]
        elif verb == "drop":
            collections.pop(collection, None)
        elif verb not in PREPARATION | {"dropDatabase", "aggregate"} | QUERIES:
            break
        elif verb == "dropDatabase":
            collections.clear()
    return queries, []


def test_queries_answer_as_mongodb() -> None:
    replay = load_replay()
    results = [differences(replay, test) for test in replay.tests(map(str, sorted(GOLDEN.glob("*.jsonl.gz"))))]
    assert [difference for _, found in results for difference in found] == []
    assert sum(queries for queries, _ in results) > 600
