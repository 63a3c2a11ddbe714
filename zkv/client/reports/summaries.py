"""Lets SUMMARIZE give no bounds or distinct count of JSON, which DuckDB would compare by its text."""

from typing import Final

from zkv.client.reports.plans import Node, nodes
from zkv.client.reports.syntax_trees import Syntax

_BOUNDS: Final = ", ".join(
    rf"CASE WHEN NOT regexp_matches(column_type, '(^| )JSON\b') THEN {name} END AS {name}"
    for name in ("min", "max", "approx_unique")
)


def is_summary(parsed: Node) -> bool:
    """Whether a parsed node is a SUMMARIZE."""
    return parsed.get("show_type") == "SUMMARY"


def without_bounds_of_json(syntax: Syntax, query: str) -> str:
    """Return a query whose summaries have NULL as the `min`, `max` and `approx_unique` of each column with JSON."""
    tree = syntax.tree(query)
    for select in [one for one in nodes(tree) if is_summary(one.get("from_table") or {})]:
        inner = select.copy()
        select.update(syntax.tree(f"SELECT * REPLACE ({_BOUNDS}) FROM (SELECT 1)")["statements"][0]["node"])
        select["from_table"]["subquery"]["node"] = inner
    return syntax.text(tree)
