"""The variables that a command defines with `let`."""

from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.compiler import compile_expression
from zkv.documents.expressions.evaluation import Variables, check_variable_name
from zkv.documents.scalars.sizes import (
    hold,
)


class _NoDocument(dict[str, Any]):
    """Stands in for the document while `let` is evaluated, and refuses each access to a field."""

    def get(self, name: str, default: Any = None) -> Any:
        """Refuse to read a field."""
        raise _no_field()


_HELD: Final = "$held"  # the variable that counts the memory of the others; no expression can name it
_NO_DOCUMENT: Final = _NoDocument()


def define_variables(let: Mapping[str, Any], variables: Variables) -> dict[str, Any]:
    """Return the variables and those that `let` defines. An expression of `let` can use all variables before it."""
    known = dict(variables)
    held = []  # each expression counts only its last result
    for name, spec in let.items():
        check_variable_name(name)
        known[name] = compile_expression(spec, known)(_NO_DOCUMENT, known)
        held.append(hold(known[name]))
        if known[name] is _NO_DOCUMENT:
            raise _no_field()
    return {**known, _HELD: held}


def _no_field() -> DocumentError:
    return DocumentError("an expression of 'let' cannot use fields: it is evaluated before any document", 4890500)
