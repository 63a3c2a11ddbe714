"""Bounds the functions that build a list or text of any given size, such as `range` and `repeat`.

DuckDB looks neither at the time nor at the memory within one call of a function. So a macro of the same name checks the
size first. The table functions `range` and `generate_series` keep both bounds themselves, and no macro hides them.
"""

import re
from collections.abc import Iterable
from typing import Final

from zkv.client.reports.limits import GENERATED_BYTES_MAX, GENERATED_ROW_BYTES_MAX
from zkv.client.reports.plans import Node, nodes
from zkv.errors import InvalidRequest, TooLarge

_MARK: Final = "zkv: too large"
_ITEM_BYTES: Final = 8
_STEPS: Final = """CASE WHEN typeof(coalesce(start, stop)) LIKE '%INT%'
    THEN (stop::DOUBLE - start::DOUBLE) / nullif(step::DOUBLE, 0)
    ELSE (epoch(stop::TIMESTAMPTZ) - epoch(start::TIMESTAMPTZ)) / nullif(epoch(step::INTERVAL), 0) END"""
# No ELSE is ever taken. It gives a text the type that the function itself would give it.
_SERIES: Final = [
    ("stop", "{stop ELSE 0::BIGINT}", f"stop::DOUBLE * {_ITEM_BYTES}"),
    ("start, stop", "start, {stop ELSE 0::BIGINT}", f"(stop::DOUBLE - start::DOUBLE) * {_ITEM_BYTES}"),
    (
        "start, stop, step",
        "{start ELSE replace_type(coalesce(start, stop), NULL::DATE, NULL::TIMESTAMP)}, stop, step",
        f"{_STEPS} * {_ITEM_BYTES}",
    ),
]
_PADDED: Final = [("string, count, character", "{string}, count, character", "count::DOUBLE")]
_RESIZED: Final = [
    (f"list, size{value}", f"{{list}}, size{value}", f"size::DOUBLE * {_ITEM_BYTES}") for value in ("", ", value")
]
# Each form of a function has the macro's parameters, the arguments of the call, and about how many bytes it builds.
# The check is around the argument in braces. Around the call, it would not keep DuckDB from computing a constant.
_FORMS: Final = {
    "range": _SERIES,
    "generate_series": _SERIES,
    "repeat": [("string, count", "{string}, count", "strlen(string::VARCHAR) * (count::DOUBLE - 1)")],
    "lpad": _PADDED,
    "rpad": _PADDED,
    "list_resize": _RESIZED,
    "array_resize": _RESIZED,
    "bitstring": [("bitstring, length", "{bitstring}, length", "length::DOUBLE")],
}
# DuckDB's own macro would call that of `generate_series`, although its size is that of an existing list.
_SUBSCRIPTS: Final = "generate_subscripts(arr, dim) AS unnest(system.main.generate_series(1, array_length(arr, dim)))"
_GIVEN_WIDTH: Final = {"printf": re.compile(r"%[-+ #0-9.,$]*\*"), "format": re.compile(r"\{[^{}]*:[^{}]*\{")}


def bounds_of(calls: Iterable[Node]) -> dict[str, int]:
    """Return the most bytes for each such function among these parsed calls. Raises InvalidRequest.

    DuckDB builds a constant once, and any other value for 2,048 rows at a time.
    """
    bounds: dict[str, int] = {}
    for call in calls:
        _require_bounded(name := call["function_name"].lower(), call["arguments"])
        if name in _FORMS:
            varies = any(node.get("class") in ("COLUMN_REF", "POSITIONAL_REFERENCE", "STAR") for node in nodes(call))
            bounds[name] = GENERATED_ROW_BYTES_MAX if varies else bounds.get(name, GENERATED_BYTES_MAX)
    return bounds


def macro_of(function: str) -> str:
    """Return the statements that put the check before a function. The variable of the same name has its bound."""
    forms = []
    for parameters, arguments, size in _FORMS[function]:
        check = failing_if(f"{size} > getvariable('{function}')", _MARK)
        checked = arguments.replace("{", f"CASE WHEN {check} THEN ").replace("}", " END")
        forms.append(f"({parameters}) AS system.main.{function}({checked})")
    macros = [*([_SUBSCRIPTS] if function == "generate_series" else []), function + ", ".join(forms)]
    return ";".join(f"CREATE OR REPLACE MACRO {one}" for one in macros)


def failing_if(condition: str, mark: str) -> str:
    """Return an expression that is true, or fails with this mark in its message.

    It names an unknown zone, because TRY hides a failed cast, and DuckDB takes nothing with `error` for a constant.
    """
    return f"CASE WHEN {condition} THEN system.main.timezone('{mark}', TIMESTAMP '2000-01-01') IS NULL ELSE true END"


def too_large(message: str) -> TooLarge | None:
    """Return the error for users, if this message of DuckDB comes from one of the macros."""
    if _MARK not in message:
        return None
    what = (
        f"a function such as range or repeat would build more than {GENERATED_BYTES_MAX // _ITEM_BYTES:,} items or "
        f"{GENERATED_BYTES_MAX:,} bytes, or from columns more than {GENERATED_ROW_BYTES_MAX // _ITEM_BYTES:,} items or "
        f"{GENERATED_ROW_BYTES_MAX:,} bytes for one row"
    )
    return TooLarge(what, advice="read a series as a table: `FROM generate_series(...)`, or `FROM t, range(t.count)`")


def _require_bounded(name: str, arguments: list[Node]) -> None:
    if name == "sleep_ms":
        raise InvalidRequest("a report cannot use sleep_ms, which ignores its time", advice="wait in Python")
    texts = (str(node["text"]) for node in nodes(arguments[:1]) if "text" in node)
    if name in _GIVEN_WIDTH and any(_GIVEN_WIDTH[name].search(one.replace("%%", "")) for one in texts):
        what = f"a report cannot take a width or precision of {name} from an argument, because that has no bound"
        raise InvalidRequest(what, advice="write it into the format, or use `lpad`, `rpad` and `round`")
