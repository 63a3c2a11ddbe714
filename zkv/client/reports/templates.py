"""Turns a t-string into the text of a query and its values."""

from string.templatelib import Interpolation, Template

from zkv.client.reports.plans import Values
from zkv.errors import InvalidRequest


def text_and_values(query: str | Template, values: Values) -> tuple[str, Values]:
    """Give each interpolation a parameter. Raises InvalidRequest.

    The same expression with the same object gets the same parameter, so that GROUP BY can repeat a part of SELECT.
    """
    if isinstance(query, str):
        return query, values
    if not isinstance(query, Template):
        raise InvalidRequest(f"a query is a t-string or a text in SQL, not {type(query).__name__}")
    if values not in ((), [], {}):
        raise InvalidRequest("a t-string has its values in itself", advice="write each one as {value}")
    names: dict[tuple[str, int], str] = {}
    parts, found = [query.strings[0]], {}
    for one, after in zip(query.interpolations, query.strings[1:], strict=True):
        name = names.setdefault((one.expression, id(one.value)), f"value_{len(names) + 1}")
        found[name] = _value_of(one)
        parts.append(f" ${name} {after}")
    return "".join(parts), found


def _value_of(one: Interpolation[object]) -> object:
    """In an f-string, `!r` would put quotes around a text. A value with those quotes would silently match nothing."""
    if one.conversion or one.format_spec:
        what = f"{{{one.expression}}} has a conversion or a format, but each interpolation of a query is a value"
        raise InvalidRequest(what, advice="remove it, or compute the value first, as in {round(x, 2)} or {str(x)}")
    if isinstance(one.value, Template):
        what = f"{{{one.expression}}} is a t-string, but each interpolation of a query is a value"
        raise InvalidRequest(what, advice="join the parts of a query with +")
    return one.value
