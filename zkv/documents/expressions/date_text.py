"""Dates as text: `$dateToString` and `$dateFromString`."""

from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions.date_parts import time_of, zone_of
from zkv.documents.expressions.evaluation import (
    Evaluate,
    Form,
    Function,
    Named,
    Scope,
    Variables,
    call,
    check_names,
    is_null,
    named_operand,
)
from zkv.documents.scalars.date_text import format_date, parse_date
from zkv.documents.scalars.dates import to_date
from zkv.documents.scalars.sizes import produced
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string


def _compile_to_string(argument: Any, scope: Scope) -> Evaluate:
    check_names("$dateToString", argument, {"date": 18628, "format": 0, "timezone": 0, "onNull": 0}, 18629, 18534)
    operands = [named_operand(argument, name, scope) for name in ("date", "format", "timezone")]
    return call(_to_string, [*operands, scope.compile(argument.get("onNull"))])


def _to_string(value: Any, text: Any, zone: Any, on_null: Any) -> Any:
    if is_null(value):
        return on_null
    if text is None or zone is None:
        return None
    if text is not MISSING and not is_string(text):
        what = f"{type_name(text)} with value {shown(text)}"
        raise DocumentError(f"$dateToString requires that 'format' be a string, found: {what}", 18533)
    return format_date(time_of(value), None if text is MISSING else text, zone_of(zone))


def _compile_from_string(argument: Any, scope: Scope) -> Evaluate:
    parameters = {"dateString": 40542, "format": 0, "timezone": 0, "onError": 0, "onNull": 0}
    check_names("$dateFromString", argument, parameters, 40540, 40541)
    text, pattern, zone = (named_operand(argument, name, scope) for name in ("dateString", "format", "timezone"))
    on_null = scope.compile(argument.get("onNull"))
    on_error = scope.compile(argument["onError"]) if "onError" in argument else None

    def evaluate(document: Any, variables: Variables) -> Any:
        value, form, place = text(document, variables), pattern(document, variables), zone(document, variables)
        if is_null(value):
            return on_null(document, variables)
        if (form is None or place is None) and is_string(value):
            return None
        try:
            return produced(_from_string(value, form, place))
        except DocumentError as error:
            if on_error is None or error.code != Code.ConversionFailure:
                raise
            return on_error(document, variables)

    return evaluate


def _from_string(value: Any, text: Any, zone: Any) -> Any:
    if not is_string(value):
        what = f"{type_name(value)} with value {shown(value)}"
        raise DocumentError(
            f"$dateFromString requires that 'dateString' be a string, found: {what}", Code.ConversionFailure
        )
    if text is not MISSING and not is_string(text):
        what = f"{type_name(text)} with value {shown(text)}"
        raise DocumentError(f"$dateFromString requires that 'format' be a string, found: {what}", 40684)
    return to_date(parse_date(value, zone_of(zone), None if text is MISSING else text))


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$dateToString": _compile_to_string,
    "$dateFromString": _compile_from_string,
}
