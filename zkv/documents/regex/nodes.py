"""The parts of a parsed regular expression."""

from typing import NamedTuple


class Character(NamedTuple):
    """A node that matches one character of a set.

    `source` is the set in the syntax of `re`. `only` is the character if the node is a case-sensitive literal, else "".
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
    """A node whose items must match one after the other."""

    items: "list[Node]"


class Choice(NamedTuple):
    """A node for the alternatives of `a|b`: one of its items must match."""

    items: "list[Node]"


class Group(NamedTuple):
    """A node in parentheses. `opening` is their beginning in the syntax of `re`, such as `(` or `(?:`."""

    opening: str
    item: "Node"


class Repeat(NamedTuple):
    """A node that matches `item` from `least` to `most` times (None: no limit). A `suffix` "?" makes it lazy."""

    item: "Node"
    least: int
    most: int | None
    suffix: str


class Backtracking(NamedTuple):
    """A node that only `re` can match: a back reference, a lookaround, an atomic group or a possessive repetition.

    `source` is its text in the syntax of `re`, and `item` the node inside it, if any.
    """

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
    """Translate a parsed regular expression to the syntax of Python's `re`."""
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
