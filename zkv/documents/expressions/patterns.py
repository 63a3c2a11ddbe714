"""Regular expressions: `$regexMatch`, `$regexFind` and `$regexFindAll`."""

import re
from typing import Any, Final

from bson import Regex

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.evaluation import Form, Function, Named, is_null
from zkv.documents.meter import grow, tick
from zkv.documents.regex import Pattern, compile_pattern
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
    VALUE_BYTES,
)
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string, unwrapped

_PARAMETERS: Final = {"input": 31022, "regex": 31023, "options": 0}
_FLAGS: Final = {"i": re.I, "m": re.M, "s": re.S, "x": re.X, "u": re.U}


def _pattern(name: str, regex: Any, options: Any) -> Pattern | None:
    """Check and compile the operands `regex` and `options` of the operator `name`. Returns None if `regex` is null."""
    regex = unwrapped(regex)
    letters = "" if options is MISSING or options is None else options
    if not is_string(letters):
        raise DocumentError(f"{name} needs 'options' to be of type string", 51106)
    if any(letter not in _FLAGS for letter in letters):
        raise DocumentError(f"{name} invalid flag in regex options: {letters}", 51108)
    if is_null(regex):
        return None
    if is_string(regex):
        return _compile(name, regex, letters)
    if not isinstance(regex, Regex):
        raise DocumentError(f"{name} needs 'regex' to be of type string or regex", 51105)
    own = "".join(letter for letter, flag in _FLAGS.items() if regex.flags & flag)
    if own and letters:
        raise DocumentError(f"{name}: found regex option(s) specified in both 'regex' and 'option' fields", 51107)
    return _compile(name, regex.pattern, own or letters)


def _compile(name: str, pattern: str, options: str) -> Pattern:
    try:
        return compile_pattern(pattern, options)
    except DocumentError as error:
        raise DocumentError(f"Invalid Regex in {name}: {error.what}", 51111) from error


def _text(name: str, value: Any) -> str | None:
    value = unwrapped(value)
    if is_null(value):
        return None
    if not is_string(value):
        raise DocumentError(f"{name} needs 'input' to be of type string", 51104)
    return value


def _match(value: Any, regex: Any, options: Any) -> bool:
    pattern, text = _pattern("$regexMatch", regex, options), _text("$regexMatch", value)
    return pattern is not None and text is not None and pattern.matches(text)


def _describe(found: re.Match[str]) -> dict[str, Any]:
    tick()
    grow(2 * OBJECT_BYTES + sum(2 * VALUE_BYTES + 4 * (end - start) for start, end in found.regs))
    return {"match": found.group(), "idx": found.start(), "captures": list(found.groups())}


def _find(value: Any, regex: Any, options: Any) -> Any:
    pattern, text = _pattern("$regexFind", regex, options), _text("$regexFind", value)
    if pattern is None or text is None:
        return None
    found = pattern.expression_for(text).search(text)
    return None if found is None else _describe(found)


def _find_all(value: Any, regex: Any, options: Any) -> list[Any]:
    pattern, text = _pattern("$regexFindAll", regex, options), _text("$regexFindAll", value)
    if pattern is None or text is None:
        return []
    matches = pattern.expression_for(text).finditer(text)
    return [_describe(found) for found in matches if found.start() < len(text) or found.group() or not text]


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$regexMatch": Named(_match, _PARAMETERS, 51103, 31024),
    "$regexFind": Named(_find, _PARAMETERS, 51103, 31024),
    "$regexFindAll": Named(_find_all, _PARAMETERS, 51103, 31024),
}
