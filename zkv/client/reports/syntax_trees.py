"""Converts between a query and its parsed tree, in which its expressions can be replaced."""

import json
from collections.abc import Callable
from copy import deepcopy
from typing import Final

from zkv.client.reports.plans import Binder, Node, nodes

OPERAND: Final = "zkv_operand"


class Syntax:
    """The parser of a binder. Its queries have been checked, so they parse."""

    def __init__(self, binder: Binder) -> None:
        self._binder = binder

    def tree(self, query: str) -> Node:
        """Parse a query."""
        found: Node = json.loads(self._call("json_serialize_sql(?::VARCHAR)", query))
        return found

    def text(self, tree: Node) -> str:
        """Return the query of a tree."""
        return self._call("json_deserialize_sql(?::JSON)", json.dumps(tree))

    def name(self, expression: Node) -> str:
        """Return the name of a column with this expression."""
        tree = self.tree("SELECT 1")
        tree["statements"][0]["node"]["select_list"] = [expression]
        return self.text(tree).removeprefix("SELECT ")

    def unqualified_name(self, expression: Node) -> str:
        """Return one name for the spellings of an expression, with and without the names of its tables."""
        plain = deepcopy(expression) | {"alias": ""}
        for column in [one for one in nodes(plain) if one.get("class") == "COLUMN_REF"]:
            column["column_names"] = [column["column_names"][-1].lower()]
        return self.name(plain)

    def keep_names(self, tree: Node, changes: Callable[[Node], object]) -> None:
        """Give its present name as an alias to each column in which a node `changes`."""
        items = [one for node in nodes(tree) for one in node.get("select_list", []) if not one["alias"]]
        for item in items:
            if any(map(changes, nodes(item))) and all(one.get("class") != "STAR" for one in nodes(item)):
                item["alias"] = self.name(item)

    def replace(self, expression: Node, form: str, operand: Node) -> None:
        """Replace an expression by a form, in which `OPERAND` stands once for this operand."""
        [node] = self.tree(f"SELECT {form}")["statements"][0]["node"]["select_list"]
        [place] = [one for one in nodes(node) if one.get("column_names") == [OPERAND]]
        place.clear()
        place.update(operand, alias="")
        node["alias"] = expression["alias"]
        expression.clear()
        expression.update(node)

    def wrap(self, expression: Node, outer: str, part: str) -> None:
        """Replace an expression by the `outer` one, in which it becomes this `part`."""
        [node] = self.tree(f"SELECT {outer}")["statements"][0]["node"]["select_list"]
        node |= {part: expression | {"alias": ""}, "alias": expression["alias"]}
        expression.clear()
        expression.update(node)

    def _call(self, call: str, value: str) -> str:
        return str(self._binder.execute(f"SELECT {call}", [value]).fetchall()[0][0])
