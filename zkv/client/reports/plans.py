"""Decides whether a text is a report that may run, and finds the tables and columns that it reads.

The type of a statement proves nothing: `WITH x AS (COPY ...) SELECT 1` is a SELECT, and writes a file. So a report must
have only the listed operators in its bound plan. Its table functions are checked before it is bound, because binding
already opens their files, and replaces `query(text)` by the plan of a text that can differ from run to run.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from zkv.errors import InvalidRequest

if TYPE_CHECKING:
    from duckdb import DuckDBPyConnection

_TABLE_FUNCTIONS: Final = ("generate_series", "json_each", "json_tree", "range", "unnest")
_OPERATORS: Final = frozenset(
    f"LOGICAL_{name}"
    for name in (
        *("GET", "DUMMY_SCAN", "EXPRESSION_GET", "EMPTY_RESULT", "PROJECTION", "FILTER", "UNNEST", "PIVOT", "SAMPLE"),
        *("AGGREGATE_AND_GROUP_BY", "WINDOW", "DISTINCT", "ORDER_BY", "LIMIT", "UNION", "EXCEPT", "INTERSECT"),
        *("COMPARISON_JOIN", "ANY_JOIN", "ASOF_JOIN", "POSITIONAL_JOIN", "CROSS_PRODUCT", "DELIM_JOIN", "DELIM_GET"),
        *("MATERIALIZED_CTE", "RECURSIVE_CTE", "CTE_REF"),
    )
)
_ONE_QUERY: Final = "write one SELECT that only reads the app's collections; a PIVOT must list its values with IN"

Node = dict[str, Any]
Values = Sequence[object] | Mapping[str, object]


def needs_of(connection: "DuckDBPyConnection", query: str, values: Values = ()) -> dict[str, frozenset[str]]:
    """Return the columns that the query reads, by table. Raises InvalidRequest if the query may not run.

    The connection has the empty tables with all their columns, and no access to files. Nobody else uses it meanwhile.
    DuckDB needs the `values` of the parameters for their types, but the result holds for all values.
    """
    parsed, plan = bound(connection, query, values)
    # The pattern of COLUMNS can be a parameter, or another expression that changes.
    reads_any_column = any(node.get("class") == "STAR" and node["columns"] for node in parsed)
    needs: dict[str, frozenset[str]] = {}
    for operator in _operators(plan):
        if operator["type"] not in _OPERATORS:
            name = operator["type"].removeprefix("LOGICAL_")
            raise InvalidRequest(f"a report cannot use the operator {name}", advice=_ONE_QUERY)
        if operator["type"] != "LOGICAL_GET":
            continue
        if (function := operator["qname"]["path"][-1]) != "seq_scan":
            _check_table_function(function)
            continue
        table, read = operator["function_data"]["table"], {column["index"] for column in operator["column_indexes"]}
        columns = {name for index, name in enumerate(operator["names"]) if reads_any_column or index in read}
        needs[table] = needs.get(table, frozenset()) | columns
    return needs


def bound(connection: "DuckDBPyConnection", query: str, values: Values) -> tuple[list[Node], object]:
    """Return the nodes of the parsed query, and its bound plan."""
    statements = _serialized(connection, "json_serialize_sql(?::VARCHAR)", query)["statements"]
    if len(statements) != 1:
        raise InvalidRequest(f"the report has {len(statements)} statements", advice=_ONE_QUERY)
    parsed = list(nodes(statements))
    for node in parsed:
        if node.get("type") == "TABLE_FUNCTION":
            _check_table_function(node["function"]["function_name"].lower())
    text = _with_variables(connection, query, [node for node in parsed if node.get("class") == "PARAMETER"], values)
    return parsed, _serialized(connection, "json_serialize_plan(?::VARCHAR, optimize := false)", text)["plans"]


def _check_table_function(name: str) -> None:
    if name not in _TABLE_FUNCTIONS:
        advice = f"read the app's collections, or use {', '.join(_TABLE_FUNCTIONS)}"
        raise InvalidRequest(f"a report cannot use the table function {name}", advice=advice)


def _with_variables(connection: "DuckDBPyConnection", query: str, parameters: list[Node], values: Values) -> str:
    """Return the query with a variable for each parameter: DuckDB gives no plan while a parameter's type is open."""
    given = values if isinstance(values, Mapping) else {str(place): one for place, one in enumerate(values, 1)}
    by_name = {name.lower(): value for name, value in given.items()}
    wanted = sorted({node["identifier"].lower() for node in parameters})
    if wanted != sorted(by_name):
        raise InvalidRequest(
            f"the report has {_listed(wanted)}, but values were given for {_listed(sorted(by_name))}",
            advice="pass a list with one value for each ?, or a dict with one for each $name",
        )
    for number, name in enumerate(wanted):
        connection.execute(f"SET VARIABLE value{number} = ?", [by_name[name]])
    text = query.encode()
    places = {node["query_location"]: node for node in parameters}
    for start, node in sorted(places.items(), reverse=True):
        variable = f" getvariable('value{wanted.index(node['identifier'].lower())}') "
        text = text[:start] + variable.encode() + text[start + node["query_location_length"] :]
    return text.decode()


def _listed(names: list[str]) -> str:
    return "the parameters " + ", ".join(f"${name}" for name in names) if names else "no parameters"


def _serialized(connection: "DuckDBPyConnection", call: str, query: str) -> Node:
    [(text,)] = connection.execute(f"SELECT {call}", [query]).fetchall()
    result: Node = json.loads(text.replace('"value":NAN', '"value":NaN'))  # DuckDB's spelling is not Python's
    if result["error"]:
        is_mistake = result["error_type"] in ("parser", "binder", "catalog", "conversion")
        advice = "correct the query" if is_mistake else _ONE_QUERY
        raise InvalidRequest(f"the report is refused: {result['error_message']}", advice=advice)
    return result


def nodes(tree: object) -> Iterator[Node]:
    """Yield each object within a tree of JSON."""
    pending = [tree]
    while pending:
        part = pending.pop()
        if isinstance(part, dict):
            yield part
            pending += part.values()
        elif isinstance(part, list):
            pending += part


def _operators(plan: object) -> Iterator[Node]:
    return (node for node in nodes(plan) if isinstance(node.get("type"), str) and node["type"].startswith("LOGICAL_"))
