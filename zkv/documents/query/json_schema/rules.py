"""What a rule of a schema is, and how the operands of keywords are checked."""

from collections.abc import Callable, Mapping
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.numbers import is_number, to_integer
from zkv.documents.scalars.types import type_name
from zkv.documents.values.order import is_string

Document = dict[str, Any]
Spec = Mapping[str, Any]

Schema = Callable[[Any], list[Document]]  # the rules that a value breaks, as MongoDB describes them; none: it is valid
Rule = Callable[[Any], Document | None]  # describes how a value breaks one rule, or returns None
Compile = Callable[[Spec], Schema]


def failure(keyword: str, operand: Any, reason: str, value: Any) -> Document:
    """Return the document that tells a client, in MongoDB's form, which keyword a value has failed and why."""
    return {"operatorName": keyword, "specifiedAs": {keyword: operand}, "reason": reason, "consideredValue": value}


def typed[T](keyword: str, operand: Any, kind: type[T], what: str) -> T:
    """Return a keyword's operand if it has the type `kind`. Else raise DocumentError: it must be `what`."""
    if not isinstance(operand, kind) or (kind is str and not is_string(operand)):
        found = f", but found an element of type {type_name(operand)}" if kind is list else ""
        raise DocumentError(f"$jsonSchema keyword '{keyword}' must be {what}{found}", Code.TypeMismatch)
    return operand


def number(keyword: str, operand: Any) -> Any:
    """Return the operand. Raises DocumentError if it is not a number."""
    if not is_number(operand):
        raise DocumentError(f"$jsonSchema keyword '{keyword}' must be a number", Code.TypeMismatch)
    return operand


def size(keyword: str, operand: Any) -> int:
    """Return a keyword's operand as an int. Raises DocumentError unless it is a whole number from 0 on."""
    found = to_integer(number(keyword, operand))
    if found is None or found < 0:
        raise DocumentError(f"$jsonSchema keyword '{keyword}' must be a whole number from 0 on", Code.FailedToParse)
    return found
