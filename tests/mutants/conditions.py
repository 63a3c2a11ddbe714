"""Generates a mutant for each condition of a function that handles only a usual case.

A condition is an operand of `and` and `or`, or one comparison of a chain. It stands in an `if` that only returns a
constant, in a conditional expression that otherwise gives a constant, or in a returned truth value. The mutant assumes
that the condition is as in the usual case. `x is None` has no mutant, because mypy requires that check.
"""

import ast
from collections.abc import Callable, Iterator
from typing import NamedTuple

from tests.mutants.mutant import ROOT, Edit


class Condition(NamedTuple):
    """`text` is a condition of `function`, and `edit` removes it."""

    function: str
    text: str
    edit: Edit


def conditions_of(file: str, is_chosen: Callable[[str], bool]) -> Iterator[Condition]:
    """The conditions of the chosen methods of a file. `is_chosen` gets a name such as "Log.append"."""
    source = (ROOT / file).read_text()
    lines = source.splitlines(keepends=True)
    for name, method in _methods(ast.parse(source)):
        checks = [check for node in ast.walk(method) for check in _checks(node)] if is_chosen(name) else []
        for expression, text, replacement in checks:
            yield Condition(name, text, _edit(file, lines, method, expression, replacement))


def _methods(module: ast.Module) -> Iterator[tuple[str, ast.FunctionDef]]:
    for owner in module.body:
        if isinstance(owner, ast.ClassDef):
            yield from ((f"{owner.name}.{one.name}", one) for one in owner.body if isinstance(one, ast.FunctionDef))


def _checks(node: ast.AST) -> Iterator[tuple[ast.expr, str, str]]:
    match node:
        case ast.If(test, [ast.Return(ast.Constant() | ast.Tuple([]))]):
            yield from _operands(test, usual=False)
        case ast.IfExp(test, _, ast.Constant() | ast.Tuple([])):
            yield from _operands(test, usual=True)
        case ast.Return(ast.BoolOp() | ast.Compare() | ast.UnaryOp(ast.Not()) as value):
            yield from _operands(value, usual=True)


def _operands(test: ast.expr, *, usual: bool) -> Iterator[tuple[ast.expr, str, str]]:
    """Each expression to replace, the condition in it, and the replacement. `usual`: the usual value of `test`."""
    match test:
        case ast.BoolOp(_, values):
            for value in values:
                yield from _operands(value, usual=usual)
        case ast.UnaryOp(ast.Not(), operand):
            yield from _operands(operand, usual=not usual)
        case ast.Compare(_, [ast.Is()], [ast.Constant(None)]) if not usual:
            return
        case ast.Compare(left, [_, _, *_] as operators, others):
            pairs = zip([left, *others], operators, others, strict=False)
            links = [ast.unparse(ast.Compare(one, [operator], [other])) for one, operator, other in pairs]
            for link in links:
                yield test, link, f"({' and '.join(str(usual) if one == link else one for one in links)})"
        case _:
            yield test, ast.unparse(test), f"({ast.unparse(test)}, {usual})[1]" if _assigns(test) else str(usual)


def _assigns(test: ast.expr) -> bool:
    return any(isinstance(node, ast.NamedExpr) for node in ast.walk(test))


def _edit(file: str, lines: list[str], method: ast.FunctionDef, expression: ast.expr, replacement: str) -> Edit:
    """The edit names the whole method, so that its text occurs once in the file."""
    assert expression.end_lineno is not None
    first, last = expression.lineno - 1, expression.end_lineno - 1
    before = "".join(lines[method.lineno - 1 : first]) + lines[first][: expression.col_offset]
    after = lines[last][expression.end_col_offset :] + "".join(lines[last + 1 : method.end_lineno])
    return Edit(file, "".join(lines[method.lineno - 1 : method.end_lineno]), before + replacement + after)
