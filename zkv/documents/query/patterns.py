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


def options_of(regex: Regex[Any]) -> str:
    """Return the letters of the flags that affect what a regular expression matches."""
    return "".join(letter for letter, flag in _FLAGS if regex.flags & flag)


def pattern_matches(regex: Regex[Any]) -> Predicate:
    """Return a predicate that holds for a string that matches `regex`, and for an equal regular expression."""
    matches = compile_pattern(regex.pattern, options_of(regex)).searcher()
    key = sort_key(regex)

    def holds(value: object) -> bool:
        if type(value) is str:
            return matches(value)
        if type(value) is Verbatim:
            return holds(value.decoded)
        return type(value) is Regex and sort_key(value) == key

    return holds


def is_prefix(regex: Regex[Any]) -> bool:
    """Return whether the expression matches exactly the strings that have its `literal_prefix`, as `^abc` does."""
    return bool(literal_prefix(regex)) and _LITERALS.fullmatch(regex.pattern, 1) is not None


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
