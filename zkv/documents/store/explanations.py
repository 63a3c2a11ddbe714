"""Explains how a command reads its documents."""

from collections.abc import Mapping
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.bson_codec import Document
from zkv.documents.store.collection import Namespace
from zkv.documents.store.reading.bounds import hint_of
from zkv.documents.store.reading.matches import Matches, Query
from zkv.documents.store.reading.plan_stages import stages
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState


def explain(state: StoreState, namespace: Namespace, query: Query, *, executes: bool) -> Steps[Document]:
    """The plan of a query. `executes`: also read the documents and count them."""
    collection = yield from state.catalogue.current(namespace)
    matches = Matches(state, namespace, query)
    stage = stages(matches.plan_for(collection), query) if collection is not None else {"stage": "EOF"}
    result: Document = {
        "queryPlanner": {
            "namespace": str(namespace),
            "parsedQuery": dict(query.filter),
            "winningPlan": stage,
            "rejectedPlans": [],
        }
    }
    if executes:
        result["executionStats"] = yield from _execute(state, matches)
    return result


def query_of(command: Mapping[str, Any]) -> Query:
    """The query of a command that reads documents or chooses them for a change. Raises DocumentError."""
    name = next(iter(command), "")
    if name == "find":
        skip, limit = int(command.get("skip") or 0), abs(int(command.get("limit") or 0))
        return Query(command.get("filter") or {}, command.get("sort") or {}, max(skip, 0), limit, hint_of(command))
    if name in ("count", "distinct", "findAndModify", "findandmodify"):
        return Query(command.get("query") or {}, command.get("sort") or {}, hint=command.get("hint"))
    if name in ("update", "delete") and (statements := command.get(f"{name}s")):
        if statements[0].get("q") is None:
            raise DocumentError(f"BSON field '{name}.{name}s.q' is missing but a required field", 40414)
        return Query(statements[0]["q"], hint=statements[0].get("hint"))
    raise DocumentError(f"cannot explain the command {name}", Code.CommandNotSupported)


def _execute(state: StoreState, matches: Matches) -> Steps[Document]:
    started_ms = state.environment().now_ms
    returned = 0
    while not matches.is_finished:
        returned += len((yield from matches.next_page()))
    return {
        "executionSuccess": True,
        "nReturned": returned,
        "executionTimeMillis": state.environment().now_ms - started_ms,
        "totalKeysExamined": matches.keys_examined,
        "totalDocsExamined": matches.examined,
    }
