"""Decides whether a text is a report that may run, and finds the tables and columns that it reads.

The type of a statement proves nothing: `WITH x AS (COPY ...) SELECT 1` is a SELECT, and writes a file. So a report must
have only the listed operators in its bound plan. Its table functions are checked before it is bound, because binding
already opens their files, and replaces `query(text)` by the plan of a text that can differ from run to run.
"""

import json
import re
from collections.abc import Container, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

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
_CHOOSING: Final = (
    *("round", "round_even", "roundbankers", "trunc", "struct_extract", "array_extract"),
    *("->", "->>", "json_extract", "json_extract_string", "json_extract_path", "json_extract_path_text"),
)
_ONE_QUERY: Final = "write one SELECT that only reads the app's collections; a PIVOT must list its values with IN"
# DuckDB's errors for `IN list` and `= ANY(list)` have no class of their own.
_UNLIKE_LIST: Final = re.compile(r"template type 'T' in function: 'contains\(|in IN/ANY/ALL clause")

Node = dict[str, Any]
Values = Sequence[object] | Mapping[str, object]


class Binder(Protocol):
    """The connection of one check. `is_general` says whether its plans hold for all values with the same Nones."""

    is_general: bool

    def execute(self, text: str, values: Sequence[object] = ()) -> "DuckDBPyConnection":
        """Run a statement. Raises Ended."""

    def extract_statements(self, query: str) -> list[Any]:
        """Parse a query for any connection."""

    def bound_sizes(self, calls: list[Node]) -> None:
        """Bound what these parsed calls build, because the binder computes constants. Raises InvalidRequest."""


class _Place(NamedTuple):
    """A parameter in the text of a query."""

    length: int
    variable: str
    is_none: bool


class Reads(NamedTuple):
    """The `columns` that a query reads, by the name of each table in lower case, and its parsed `calls`.

    It `has_choosing_values` if a value chooses a field or a number of places, and thereby the type of an expression.
    """

    columns: dict[str, frozenset[str]]
    calls: list[Node]
    has_choosing_values: bool


def reads_of(binder: Binder, query: str, values: Values = ()) -> Reads:
    """Return what a query reads. Raises InvalidRequest if it may not run.

    The binder has the empty tables with all their columns. The text decides about the tables. The columns are those of
    the plan, which lacks a subquery whose result cannot matter for these values.
    """
    parsed, plan = bound(binder, query, values)
    # The pattern of COLUMNS can be a parameter, or another expression that changes.
    reads_any_column = any(node.get("class") == "STAR" and node["columns"] for node in parsed)
    needs = dict.fromkeys(_tables_in(parsed[0]), frozenset[str]())
    for operator in _operators(plan):
        if operator["type"] not in _OPERATORS:
            name = operator["type"].removeprefix("LOGICAL_")
            raise InvalidRequest(f"a report cannot use the operator {name}", advice=_ONE_QUERY)
        if operator["type"] != "LOGICAL_GET":
            continue
        if (function := operator["qname"]["path"][-1]) != "seq_scan":
            _check_table_function(function)
            continue
        table = operator["function_data"]["table"].lower()
        read = {column["index"] for column in operator["column_indexes"]}
        columns = {name for index, name in enumerate(operator["names"]) if reads_any_column or index in read}
        needs[table] = needs.get(table, frozenset()) | columns
    return Reads(needs, _calls(parsed), any(map(_chooses_by_a_value, parsed)))


def _chooses_by_a_value(parsed: Node) -> bool:
    if parsed.get("function_name", "").lower() in _CHOOSING:
        choice = parsed["arguments"][1:]
    elif parsed.get("type") == "ARRAY_EXTRACT":
        choice = parsed["children"][1:]
    else:
        choice = parsed["expr"] if parsed.get("class") == "LAMBDA" else []  # `->` is parsed as a lambda
    return any(one.get("function_name") == "getvariable" for one in nodes(choice))


def bound(binder: Binder, query: str, values: Values) -> tuple[list[Node], object]:
    """Return the nodes of the parsed query, with its root first, and its bound plan. Both have the same locations."""
    statements = _statements(binder, query)
    if len(statements) != 1:
        raise InvalidRequest(f"the report has {len(statements)} statements", advice=_ONE_QUERY)
    parsed = list(nodes(statements))
    for node in parsed:
        if node.get("type") == "TABLE_FUNCTION":
            _check_table_function(node["function"]["function_name"].lower())
    binder.bound_sizes(_calls(parsed))
    places = _set_variables(binder, [node for node in parsed if node.get("class") == "PARAMETER"], values)
    plan = _plan(binder, text := _with_variables(query, places))
    if folds := _folds(plan):
        binder.is_general &= _has_same_folds(binder, query, places, parsed, folds)
    return parsed if text == query else list(nodes(_statements(binder, text))), plan


def _calls(parsed: list[Node]) -> list[Node]:
    of_tables = {id(node["function"]) for node in parsed if node.get("type") == "TABLE_FUNCTION"}
    return [node for node in parsed if node.get("class") == "FUNCTION" and id(node) not in of_tables]


def _tables_in(statement: Node) -> set[str]:
    """Find the names of tables in a parsed query. As in DuckDB, a CTE hides a table, and counts only if it is used."""
    found, seen = set(), set()
    pending: list[tuple[Any, dict[str, Any]]] = [(statement, {})]
    while pending:
        part, ctes = pending.pop()
        if isinstance(part, list):
            pending += [(one, ctes) for one in part]
        elif isinstance(part, dict) and part.get("type") == "BASE_TABLE":
            name = part["table_name"].lower()
            if part["schema_name"] or name not in ctes:
                found.add(name)
            elif id(ctes[name]) not in seen:
                seen.add(id(ctes[name]))
                pending.append(ctes[name])
        elif isinstance(part, dict):
            for cte in part.get("cte_map", {}).get("map", ()):
                ctes = ctes | {cte["key"].lower(): (cte["value"], ctes)}
            if part.get("type") == "RECURSIVE_CTE_NODE":
                ctes = ctes | {part["cte_name"].lower(): ((), {})}
            pending += [(one, ctes) for key, one in part.items() if key != "cte_map"]
    return found


def _folds(plan: object) -> set[tuple[int, int]]:
    """Locate the calls that the binder has replaced by NULL, with all their arguments, because one of those is NULL."""
    nulls = (node for node in nodes(plan) if node.get("type") == "VALUE_CONSTANT" and node["value"]["is_null"])
    typed = (node for node in nulls if node["value"]["type"]["id"] != "NULL")
    return {(node["query_location"], node["query_location_length"]) for node in typed}


def _has_same_folds(
    binder: Binder, query: str, places: Mapping[int, _Place], parsed: list[Node], folds: object
) -> bool:
    """Whether the folds remain if the binder cannot compute with the values, as it does in `nullif(?, 0) * total`."""
    own = (node for node in parsed if node.get("class") not in (None, "PARAMETER"))
    constant = [node for node in own if all(one.get("class") != "COLUMN_REF" for one in nodes(node))]
    computed = {one["query_location"] for one in nodes(constant) if one.get("class") == "PARAMETER"}
    hidden = {start for start in computed if not places[start].is_none}
    try:
        return not hidden or _folds(_plan(binder, _with_variables(query, places, hidden))) == folds
    except InvalidRequest:  # one of them must be a constant
        return False


def _check_table_function(name: str) -> None:
    if name not in _TABLE_FUNCTIONS:
        advice = f"read the app's collections, or use {', '.join(_TABLE_FUNCTIONS)}"
        raise InvalidRequest(f"a report cannot use the table function {name}", advice=advice)


def _set_variables(binder: Binder, parameters: list[Node], values: Values) -> Mapping[int, _Place]:
    """Give each parameter a variable: DuckDB gives no plan while a parameter's type is open."""
    given = values if isinstance(values, Mapping) else {str(place): one for place, one in enumerate(values, 1)}
    by_name = {name.lower(): value for name, value in given.items()}
    wanted = sorted({node["identifier"].lower() for node in parameters})
    if wanted != sorted(by_name):
        raise InvalidRequest(
            f"the report has {_listed(wanted)}, but values were given for {_listed(sorted(by_name))}",
            advice="pass a list for ?, or a dict for $name; put no value between quotes or into a comment",
        )
    variables = {name: f"value{number}" for number, name in enumerate(wanted)}
    for name, variable in variables.items():
        binder.execute(f"SET VARIABLE {variable} = ?", [by_name[name]])
    return {
        node["query_location"]: _Place(node["query_location_length"], variables[name], by_name[name] is None)
        for node in parameters
        for name in [node["identifier"].lower()]
    }


def _with_variables(query: str, places: Mapping[int, _Place], hidden: Container[int] = ()) -> str:
    """Return the query with its variables. The binder cannot compute those at the `hidden` places."""
    text, parts, end = query.encode(), [], 0
    for start, place in sorted(places.items()):
        variable = f"getvariable('{place.variable}')"
        opaque = f" CASE WHEN random() < 2 THEN {variable} END "
        # Both forms have one length, so that the plans have the same locations.
        parts += [text[end:start].decode(), opaque if start in hidden else variable.center(len(opaque))]
        end = start + place.length
    return "".join([*parts, text[end:].decode()])


def _statements(binder: Binder, text: str) -> list[Node]:
    return list(_serialized(binder, "json_serialize_sql(?::VARCHAR)", text)["statements"])


def _plan(binder: Binder, text: str) -> object:
    return _serialized(binder, "json_serialize_plan(?::VARCHAR, optimize := false)", text)["plans"]


def _listed(names: list[str]) -> str:
    return "the parameters " + ", ".join(f"${name}" for name in names) if names else "no parameters"


def _serialized(binder: Binder, call: str, query: str) -> Node:
    [(text,)] = binder.execute(f"SELECT {call}", [query]).fetchall()
    result: Node = json.loads(text.replace('"value":NAN', '"value":NaN'))  # DuckDB's spelling is not Python's
    if result["error"]:
        is_mistake = result["error_type"] in ("parser", "binder", "catalog", "conversion")
        advice = "correct the query" if is_mistake else _ONE_QUERY
        if _UNLIKE_LIST.search(result["error_message"]):
            advice = "give the list values of the column's type, or cast it, as in `id IN {texts}::UUID[]`"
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
