"""Finds the JSON in which a query looks for equal values, and refuses it if its stored forms would mislead DuckDB."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from zkv.client.reports.expressions import COLUMN, Expressions, Path, has_json, name_of
from zkv.client.reports.json_calls import json_arguments
from zkv.client.reports.json_forms import Form, are_unlike
from zkv.client.reports.plans import Node
from zkv.client.reports.stored_tables import StoredTable
from zkv.client.reports.summaries import is_summary
from zkv.client.reports.tables import Need
from zkv.errors import InvalidRequest


class Source(NamedTuple):
    """A part of a column."""

    table: str
    column: str
    path: Path


def json_groups(plan: Expressions, parsed: Sequence[Node], needs: Sequence[Need]) -> list[frozenset[Source]]:
    """List the sources of each JSON value by which the plan groups. Beside a document's id, its JSON has one form."""
    ids = {Source(need.table.name, one.name, ()) for need in needs for one in need.used if one.stored in ("_id", None)}
    found = []
    for keys in _keys(plan, parsed):
        selected = {Source(node["table"], node["name"], path) for key in keys for node, path in _selected(plan, key)}
        identified = {one.table for one in selected & ids}
        for key in [key for key in keys if any(map(has_json, key))]:
            columns = [one for node in key for one in plan.trace(node, has_json) if one[0]["type"] == COLUMN]
            sources = frozenset(Source(node["table"], node["name"], path) for node, path in columns)
            names = {one.table for one in sources}
            if len(names) > 1 or not names <= identified:
                found.append(sources)
    return found


def require_like_forms(groups: Sequence[frozenset[Source]], tables: Mapping[str, StoredTable]) -> None:
    """Raise InvalidRequest if DuckDB could form other groups than `$group` does."""
    for name in (name for sources in groups for name in _unlike(sources, tables)):
        raise InvalidRequest(
            f"DuckDB would group JSON by its text, but `{name}` has values of unlike forms, "
            "such as 1 beside 1.0, or None beside a missing field",
            advice="take the text with `->>`, and cast a number, as in `(value ->> '$')::DOUBLE`",
        )


def _unlike(sources: frozenset[Source], tables: Mapping[str, StoredTable]) -> Iterator[str]:
    seen: dict[Path, set[Form]] = defaultdict(set)
    for table, column, path in sorted(sources):
        for rest, forms in tables[table].json_forms(column, path):
            seen[rest] |= forms
            if are_unlike(seen[rest]):
                yield ".".join([column, *path, *rest])


def _selected(plan: Expressions, key: list[Node]) -> list[tuple[Node, Path]]:
    return [one for node in key for one in plan.selected(node)]


def _keys(plan: Expressions, parsed: Sequence[Node]) -> Iterator[list[list[Node]]]:
    """Yield the keys of each grouping, each with the expressions that give its values.

    To match a subquery with its outer row, DuckDB adds groups without sets, and IS NOT DISTINCT FROM. Those are exact.
    """
    for node in plan.nodes:
        for positions in node.get("grouping_sets", []):
            yield [[node["groups"][at]] for at in positions]
        for name in ("distinct_targets", "partitions"):
            yield [[one] for one in node.get(name, [])]
        if "expression_class" in node and (node.get("aggregate_type") == "DISTINCT" or node.get("distinct")):
            yield [[one] for one in node["children"]]
    hidden = "approx_count_distinct" if any(map(is_summary, parsed)) else None  # a summary has NULL for that of JSON
    yield from ([[one]] for call in plan.calls if name_of(call) != hidden for one in json_arguments(call, "grouped"))
    yield from plan.matched_rows
    if any(one.get("type") == "COMPARE_NOT_DISTINCT_FROM" for one in parsed):
        yield from ([pair] for kind, *pair in plan.comparisons if kind == "COMPARE_NOT_DISTINCT_FROM")
