"""The parts of a parsed regular expression."""

from typing import NamedTuple


class Character(NamedTuple):
    """Matches one character of a set.

    `source` is the set in the syntax of `re`, and `only` its single member, if so.
    """

    source: str
    only: str = ""


class Assertion(NamedTuple):
    r"""A condition on the place between two characters.

    `kind` is one of ^ (start of a line), $ (end of a line), \A (start), \Z (end, or before the last newline), \z (end),
    \b and \B.
    """

    kind: str


class Sequence(NamedTuple):
    """Parts one after the other."""

    items: "list[Node]"


class Choice(NamedTuple):
    """One of several parts. Only a group contains it."""

    items: "list[Node]"


class Group(NamedTuple):
    """A part in parentheses, which `opening` begins."""

    opening: str
    item: "Node"


class Repeat(NamedTuple):
    """A part that repeats, without a limit if `most` is None. `suffix` makes it lazy."""

    item: "Node"
    least: int
    most: int | None
    suffix: str


class Backtracking(NamedTuple):
    """A part that no automaton can find. Only `re` can: a back reference, or what looks ahead or behind."""

    source: str
    item: "Node | None" = None


Node = Character | Assertion | Sequence | Choice | Group | Repeat | Backtracking

_ASSERTIONS = {
    "^": r"(?:\A|(?<=\n)(?!\Z))",  # not after the last newline
    "$": "(?m:$)",
    r"\A": r"\A",
    r"\Z": "$",
    r"\z": r"\Z",
    r"\b": r"(?a:\b)",
    r"\B": r"(?!(?a:\b))",
}


def python_source(node: Node) -> str:
    """Return the regular expression as Python's `re` has it."""
    match node:
        case Character(source, _):
            return source
        case Assertion(kind):
            return _ASSERTIONS[kind]
        case Sequence(items):
            return "".join(map(python_source, items))
        case Choice(items):
            return "|".join(map(python_source, items))
        case Group(opening, item):
            return f"{opening}{python_source(item)})"
        case Repeat(item, least, most, suffix):
            return f"{python_source(item)}{{{least},{'' if most is None else most}}}{suffix}"
        case Backtracking(source):
            return source
