"""Reads the expressions of a bound plan, and finds where their values come from.

A reference names a column of the operator below by its position. So `Expressions` lists the columns of each operator.
"""

import re
from collections.abc import Callable, Iterator
from functools import cached_property
from itertools import combinations
from typing import Any, Final

from zkv.client.reports.plans import Node, nodes

Path = tuple[str, ...]  # the names of the fields of structs and JSON, in lower case; a list or map adds nothing
COLUMN: Final = "COLUMN"  # the type of a node that stands for a column of a table
_REFERENCES: Final = ("BOUND_REF", "BOUND_COLUMN_REF")
_SET_OPERATIONS: Final = ("LOGICAL_UNION", "LOGICAL_EXCEPT", "LOGICAL_INTERSECT")
_TABLE_INDEXES: Final = {"LOGICAL_WINDOW": "window_index", "LOGICAL_UNNEST": "unnest_index"}
_SELECTIONS: Final = frozenset(
    (*_REFERENCES, "BOUND_UNNEST", "struct_extract", "array_extract", "list_extract", "map_extract_value", "->>")
) | {"json_extract_string", "ONE_OF"}
_JSON_STEPS: Final = ("->", "->>", "json_extract", "json_extract_string", "json_extract_path", "json_extract_path_text")
_JSON_NAME: Final = re.compile(r'\.(?:"([^"]*)"|([^.\[]+))')
_JSON_LEVELS_MAX: Final = 6  # a recursive query would lengthen a path without end
_COMPARING: Final = frozenset(
    ("contains", "list_contains", "list_has", "list_position", "list_has_any", "list_has_all", "greatest", "least")
) | {"array_contains", "array_has", "array_position", "list_indexof", "&&", "@>", "<@"}
_ORDERING: Final = frozenset(
    ("min", "max", "median", "quantile", "quantile_disc", "quantile_cont", "list_sort", "list_reverse_sort")
) | {"greatest", "least", "array_sort", "array_reverse_sort"}
_ORDERING_BY_SECOND: Final = ("arg_min", "arg_max", "argmin", "argmax", "min_by", "max_by")


def name_of(node: Node) -> str:
    """Return the function that a node calls, or else its type."""
    return str(node["qname"]["path"][-1] if "qname" in node else node.get("type"))


def type_of(expression: Node) -> Node:
    """Return the type of an expression."""
    found: Node = expression.get("return_type") or expression.get("value", {}).get("type") or {"id": "BOOLEAN"}
    return found


def scalars(kind: Node) -> list[str]:
    """List the names of the types within a type, without those of its lists, maps and structs."""
    named = [(one.get("type_info") or {}, one["id"]) for one in nodes(kind) if "id" in one]
    return [info.get("alias") or id for info, id in named if "child_type" not in info and "child_types" not in info]


def has_json(expression: Node) -> bool:
    """Whether an expression is JSON, or has some within it."""
    return "JSON" in scalars(type_of(expression))


def is_cast(node: Node) -> bool:
    """Whether this is a cast, which the query or DuckDB has asked for."""
    return node.get("type") == "OPERATOR_CAST"


def uncast(expression: Node) -> Node:
    """Return an expression without the casts around it."""
    while is_cast(expression):
        expression = expression["children"][0]
    return expression


def constants(expression: Node) -> list[Any]:
    """List the values in a constant, which can be a parameter. A decimal is an integer without its point."""
    own = nodes(expression["value"]) if expression["type"] == "VALUE_CONSTANT" else ()
    return [node["value"] for node in own if isinstance(node.get("value"), str | int | float)]


class Expressions:
    """The expressions of a plan. `outputs` has the one of each column of the result.

    `matched_rows` has, for each EXCEPT and INTERSECT, the expressions of each column.
    """

    def __init__(self, plan: Any) -> None:
        self._sources: dict[int, Node] = {}  # by the `id` of a reference
        self._tables: dict[int, list[Node]] = {}  # the columns by the index of their operator
        self._conditions: list[Node] = []
        self.matched_rows: list[list[list[Node]]] = []
        self.outputs = self._columns(plan[0])
        self.nodes = [*nodes(plan), *self._conditions]
        self.calls = [node for node in self.nodes if "expression_class" in node and node.get("children")]

    @cached_property
    def comparisons(self) -> list[tuple[str, Node, Node]]:
        """The type of each comparison, with each pair of its operands."""
        found = []
        for call in self.calls:
            if call["type"] in ("COMPARE_IN", "COMPARE_NOT_IN"):
                found += [(call["type"], call["children"][0], one) for one in call["children"][1:]]
            elif call["type"].startswith("COMPARE_") or name_of(call) in _COMPARING:
                found += [(call["type"], *pair) for pair in combinations(call["children"], 2)]
        return found

    @cached_property
    def ordered(self) -> list[Node]:
        """The expressions by which the plan sorts, or picks a greatest or least value."""
        found = [one["expression"] for node in self.nodes for one in node.get("orders", [])]
        for call in self.calls:
            if (name := name_of(call)) in _ORDERING or name.startswith(_ORDERING_BY_SECOND):
                found.append(call["children"][name not in _ORDERING])
        return found

    def trace(self, start: Node, follows: Callable[[Node], bool], path: Path = ()) -> Iterator[tuple[Node, Path]]:
        """Yield `start` and the inputs of each yielded node that `follows`, with the part of it that `path` means."""
        pending, seen = [(start, path)], set()
        while pending:
            node, path = pending.pop()
            if (id(node), path) not in seen:
                seen.add((id(node), path))
                yield node, path
                pending += self.inputs(node, path) if follows(node) else ()

    def selected(self, expression: Node) -> list[tuple[Node, Path]]:
        """List the columns of tables of which an expression is the unchanged value, or a part."""
        return [one for one in self.trace(expression, selects) if one[0]["type"] == COLUMN]

    def is_value(self, expression: Node) -> bool:
        """Whether an expression has nothing of a table."""
        return all(node["type"] != COLUMN for node, _ in self.trace(expression, bool))

    def inputs(self, node: Node, path: Path = ()) -> list[tuple[Node, Path]]:
        """List the expressions from which a node has its value, without those that only choose among them."""
        name, children = name_of(node), node.get("children", [])
        if name in _REFERENCES:
            children = [self._sources[id(node)]] if id(node) in self._sources else []
        elif name == "BOUND_UNNEST":
            children = [node["child"]]
        elif name == "CASE_EXPR":
            children = [*(one["then_expr"] for one in node["case_checks"]), node["else_expr"]]
        elif bodies := [one["lambda_expr"] for one in children if "lambda_expr" in one]:
            children = children[:1] if name.endswith("filter") else bodies
        elif name in ("struct_extract", "array_extract") and type_of(children[0])["id"] == "STRUCT":
            return [(children[0], (*(str(one).lower() for one in constants(children[1])), *path))]
        elif name in _JSON_STEPS:
            return [(children[0], _json_path(children[1], path))]
        elif name == "struct_pack" and path:
            fields = zip(type_of(node)["type_info"]["child_types"], children, strict=True)
            return [(one, path[1:]) for field, one in fields if field["first"].lower() == path[0]] or [(node, ())]
        elif name in _SELECTIONS - {"ONE_OF"} or name.startswith(_ORDERING_BY_SECOND):
            children = children[:1]
        return [(one, path) for one in children]

    def _columns(self, operator: Node) -> list[Node]:
        """Link the references of an operator and of those below it, and return its columns."""
        kind, below = operator["type"], []
        for child in operator.get("children", []):
            below.append(self._columns(child))
            if kind.endswith("_CTE") and len(below) == 1:
                self._tables[operator["table_index"]] = [_one_of([one]) for one in below[0]]
        given = [one for columns in below for one in columns]
        self._link({name: one for name, one in operator.items() if name not in ("children", "conditions")}, given)
        for condition in operator.get("conditions", []):
            self._link_condition(condition, below)
        if kind == "LOGICAL_MATERIALIZED_CTE":
            return below[1]
        if kind == "LOGICAL_RECURSIVE_CTE":
            for column, later in zip(self._tables[operator["table_index"]], below[1], strict=False):
                column["children"].append(later)
            return self._tables[operator["table_index"]]
        if "join_type" in operator:
            return _joined(operator, below)
        own = self._own_columns(operator, below, given)
        if own is None:
            return _projected(given, operator.get("projection_map") or operator.get("projections"))
        self._tables[operator.get(_TABLE_INDEXES.get(kind, "table_index"), -1)] = own
        return given + own if kind in _TABLE_INDEXES else own

    def _own_columns(self, operator: Node, below: list[list[Node]], given: list[Node]) -> list[Node] | None:
        """Return the columns that an operator makes, or None if it passes on those that it gets."""
        kind = operator["type"]
        if kind == "LOGICAL_PROJECTION" or kind in _TABLE_INDEXES:
            return list(operator["expressions"])
        if kind == "LOGICAL_AGGREGATE_AND_GROUP_BY":
            groups = self._tables[operator["group_index"]] = operator.get("groups", [])
            results = self._tables[operator["aggregate_index"]] = operator.get("expressions", [])
            return [*groups, *results, *(_one_of([]) for _ in operator.get("grouping_functions", []))]
        if kind in _SET_OPERATIONS:
            columns = [list(one) for one in zip(*below, strict=False)]
            if kind != "LOGICAL_UNION":
                self.matched_rows.append(columns)
                self._conditions += [_comparison("COMPARE_NOT_DISTINCT_FROM", one) for one in columns]
            return list(map(_one_of, columns))
        if kind == "LOGICAL_EXPRESSION_GET":
            return [_one_of(list(one)) for one in zip(*operator["expressions"], strict=True)]
        if kind == "LOGICAL_CTE_REF":
            return self._tables.get(operator["cte_index"], [])
        if kind == "LOGICAL_PIVOT":  # after the groups, the lists of the aggregates take turns
            count, types = operator["bound_pivot"]["group_count"], operator["bound_pivot"]["types"]
            lists = given[count:-1]
            return given[:count] + [_one_of([lists[at % len(lists)]], one) for at, one in enumerate(types[count:])]
        return _read(operator, given) if kind == "LOGICAL_GET" else None

    def _link_condition(self, condition: Node, below: list[list[Node]]) -> None:
        if not condition.get("right"):
            self._link(condition, below[0] + below[1])
            return
        self._link(condition["left"], below[0])
        self._link(condition["right"], below[1])
        self._conditions.append(_comparison(condition["comparison"], [condition["left"], condition["right"]]))

    def _link(self, tree: object, columns: list[Node]) -> None:
        pending = [tree]
        while pending:
            part = pending.pop()
            if isinstance(part, list):
                pending += part
            elif not isinstance(part, dict):
                continue
            elif part.get("type") in _REFERENCES:
                binding = part.get("binding")
                own = self._tables.get(binding["table_index"], []) if binding else columns
                at = binding["column_index"] if binding else part["index"]
                self._sources[id(part)] = own[at] if at < len(own) else _one_of(own)
            else:
                self._link_lambda(part)
                pending += [one for name, one in part.items() if name not in ("function_data", "lambda_expr")]

    def _link_lambda(self, call: Node) -> None:
        """A lambda refers to the items of a list, and then to the further arguments of its call."""
        children = call.get("children") or []
        for at, one in enumerate(children):
            if "lambda_expr" in one:
                self._link(one["lambda_expr"], [children[0]] * one["parameter_count"] + children[at + 1 :])


def selects(node: Node) -> bool:
    """Whether a node passes on a value unchanged, or a part of one."""
    return name_of(node) in _SELECTIONS


def _json_path(step: Node, path: Path) -> Path:
    """Put the names of a step such as 'a' or '$.a[0].b' before a path. Any other step stands for the whole value."""
    texts = constants(uncast(step))
    if len(texts) != 1:
        return ()
    if not isinstance(texts[0], str):
        return path
    text = texts[0].lower()
    names = [quoted or plain for quoted, plain in _JSON_NAME.findall(text)] if text.startswith("$") else [text]
    return () if "*" in text or text.startswith("/") else (*names, *path)[:_JSON_LEVELS_MAX]


def _one_of(columns: list[Node], kind: Node | None = None) -> Node:
    return {"type": "ONE_OF", "children": columns, "return_type": kind or (type_of(columns[0]) if columns else None)}


def _comparison(kind: str, operands: list[Node]) -> Node:
    return {"expression_class": "CONDITION", "type": kind, "children": operands}


def _projected(columns: list[Node], positions: list[int] | None) -> list[Node]:
    return [columns[at] for at in positions] if positions else columns


def _joined(operator: Node, below: list[list[Node]]) -> list[Node]:
    left = _projected(below[0], operator.get("left_projection_map"))
    right = _projected(below[1], operator.get("right_projection_map"))
    sides = {"SEMI": left, "ANTI": left, "RIGHT_SEMI": right, "RIGHT_ANTI": right, "MARK": [*left, _one_of([])]}
    return sides.get(operator["join_type"], left + right)


def _read(operator: Node, given: list[Node]) -> list[Node]:
    """Return the columns of a table, or of a table function with its arguments and the columns that it passes on."""
    arguments = given[: len(operator.get("input_table_types", []))]
    arguments += [{"type": "VALUE_CONSTANT", "value": one} for one in operator.get("parameters", [])]
    columns = []
    for at in [one["index"] for one in operator["column_indexes"]]:
        if at >= len(operator["names"]):  # the number of a row
            columns.append(_one_of([]))
        elif name_of(operator) == "seq_scan":
            table, name = operator["function_data"]["table"], operator["names"][at]
            columns.append(
                {"type": COLUMN, "table": table, "name": name, "return_type": operator["returned_types"][at]}
            )
        else:
            columns.append(_one_of(arguments, operator["returned_types"][at]))
    return columns + [given[at] for at in operator.get("projected_input", [])]
