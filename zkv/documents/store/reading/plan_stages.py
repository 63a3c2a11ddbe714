"""Describes a plan as the tree of stages that `explain` shows."""

from collections.abc import Mapping
from typing import Any

from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.store.sources.sources import KeyRange, Scan


def stages(plan: Plan, query: Query, projection: Mapping[str, Any]) -> Document:
    """Describe the plan of a query. As in MongoDB, the last stage is outermost, and has the others as its input."""
    stage = _reading(plan)
    if plan.needs_filter:
        stage["filter"] = dict(query.filter)
    if query.sort and not plan.is_sorted:
        stage = {"stage": "SORT", "sortPattern": dict(query.sort), "inputStage": stage}
    if query.skip and plan.lists_results(has_sort=bool(query.sort)):
        stage["inputStage"] = {"stage": "SKIP", "skipAmount": query.skip, "inputStage": stage["inputStage"]}
    elif query.skip:
        stage = {"stage": "SKIP", "skipAmount": query.skip, "inputStage": stage}
    if projection:
        is_simple = all("." not in path and isinstance(value, int | float) for path, value in projection.items())
        name = "PROJECTION_SIMPLE" if is_simple else "PROJECTION_DEFAULT"
        stage = {"stage": name, "transformBy": dict(projection), "inputStage": stage}
    return {"stage": "LIMIT", "limitAmount": query.limit, "inputStage": stage} if query.limit else stage


def count_stages(plan: Plan, query: Query) -> Document:
    """Describe the plan of a count for `explain`. It has no `FETCH` if the index entries alone give the count."""
    if not plan.is_covered:
        return {"stage": "COUNT", "inputStage": stages(plan, query._replace(skip=0, limit=0), {})}
    first, *others = inputs = [index_stage(scan) | {"stage": "COUNT_SCAN"} for scan in plan.scans]
    return {"stage": "COUNT", "inputStage": {"stage": "OR", "inputStages": inputs} if others else first}


def index_stage(scan: Scan, *, reverse: bool = False) -> Document:
    """Describe the scan of an index as the stage `IXSCAN` of `explain`."""
    return {
        "stage": "IXSCAN",
        "keyPattern": scan.by.key_pattern,
        "indexName": scan.by.name,
        "isMultiKey": scan.by.is_multikey,
        "isUnique": scan.by.is_unique,
        "isSparse": scan.by.is_sparse,
        "isPartial": scan.by.partial_filter is not None,
        "direction": "backward" if reverse else "forward",
        "ranges": len(scan.ranges),
    }


def _reading(plan: Plan) -> Document:
    if plan.reader is not None:
        return plan.reader.stage()
    if plan.parts:
        return {"stage": "OR", "inputStages": list(map(_reading, plan.parts))}
    if plan.scans:
        inputs = [index_stage(scan, reverse=plan.reverse) for scan in plan.scans]
        joined = {"stage": "SORT_MERGE" if plan.is_sorted else "OR", "inputStages": inputs}
        entries = joined if len(inputs) > 1 else inputs[0]
        if plan.scans[0].skipped_fields:
            entries = {"stage": "SORT", "inputStage": entries}
        return {"stage": "FETCH", "inputStage": entries}
    if plan.ids is not None:
        return {"stage": "IDHACK" if len(plan.ids) == 1 else "FETCH", "indexName": "_id_"}
    direction = "backward" if plan.reverse else "forward"
    if plan.of_ids != KeyRange():
        return {"stage": "CLUSTERED_IXSCAN", "indexName": "_id_", "direction": direction}
    return {"stage": "COLLSCAN", "direction": direction}
