"""Regular expressions of queries, in the syntax of PCRE."""

import functools
import operator
import re
from typing import Any

from bson import Regex

from zkv.documents.query.path_search import Predicate
from zkv.documents.regex import compile_pattern
from zkv.documents.values import sort_key
from zkv.documents.values.order import Verbatim, is_string

_LITERALS = re.compile(r"(?:[^\\^$.|?*+()\[\]{}]|\\[^a-zA-Z0-9])*")
_OPTIONAL = ("*", "?", "{", "(?#", "\\Q", "\\E")  # the character before can be left out, or a quantifier can follow
_FLAGS = (("i", re.I), ("m", re.M), ("s", re.S), ("x", re.X))


def pattern_of(pattern: str, options: str) -> Regex[str]:
    """Return the regular expression that $regex and $options describe."""
    compile_pattern(pattern, options)  # checks them
    return Regex(pattern, functools.reduce(operator.or_, (flag for letter, flag in _FLAGS if letter in options), 0))


def pattern_matches(regex: Regex[Any]) -> Predicate:
    """Return a predicate that holds for a string that matches `regex`, and for an equal regular expression."""
    options = "".join(letter for letter, flag in _FLAGS if regex.flags & flag)
    matches = compile_pattern(regex.pattern, options).searcher()
    key = sort_key(regex)

    def holds(value: object) -> bool:
        if type(value) is str:
            return matches(value)
        if type(value) is Verbatim:
            return holds(value.decoded)
        return type(value) is Regex and sort_key(value) == key

    return holds


def literal_prefix(regex: Regex[Any]) -> str:
    """Return a prefix that every matching string must have, as `abc` for `^abc`, or "" if none is known."""
    pattern = regex.pattern
    if not is_string(pattern) or not pattern.startswith("^") or regex.flags & (re.I | re.M | re.X):
        return ""
    match = _LITERALS.match(pattern, 1)
    if match is None or "|" in pattern:
        return ""
    literals = re.sub(r"\\(.)", r"\1", match[0], flags=re.S)
    return literals[:-1] if pattern[match.end() :].startswith(_OPTIONAL) else literals
