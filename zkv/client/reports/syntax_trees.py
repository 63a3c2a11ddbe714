"""Converts between a query and its parsed tree, in which its expressions can be replaced."""

import json

from zkv.client.reports.plans import Binder, Node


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

    def wrap(self, expression: Node, outer: str, part: str) -> None:
        """Replace an expression by the `outer` one, in which it becomes this `part`."""
        [node] = self.tree(f"SELECT {outer}")["statements"][0]["node"]["select_list"]
        node |= {part: expression | {"alias": ""}, "alias": expression["alias"]}
        expression.clear()
        expression.update(node)

    def _call(self, call: str, value: str) -> str:
        return str(self._binder.execute(f"SELECT {call}", [value]).fetchall()[0][0])
