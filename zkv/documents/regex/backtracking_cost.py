"""Analyses a regular expression: how many steps backtracking can take at worst, and which text every match has."""

import math
from typing import NamedTuple

from zkv.documents.regex.nodes import (
    Assertion,
    Backtracking,
    Character,
    Choice,
    Group,
    Node,
    Repeat,
    Sequence,
)


class Cost(NamedTuple):
    """The work to match a part from one place of a text, if the text is as unfavourable as possible.

    There are at most `factor * length**degree` ways to match. All are tried, in steps of the order `length**work`.
    """

    factor: float
    degree: int = 0
    work: int = 0


ANY_CHARACTER = "(?s:.)"
_ONE = Cost(1)
_ENDLESS = Cost(math.inf)
_FACTOR_MAX = 1e20  # above this, endless in practice
_SHORT = 50  # characters; to read more from each place of a text takes long
_REPEATS_MAX = 10  # of a part with several ways; above this, their product is endless in practice


def cost_of(node: Node) -> Cost:
    """Return the worst-case backtracking cost of a node. It is infinite if an ambiguous part repeats many times."""
    match node:
        case Character() | Assertion():
            return _ONE
        case Sequence(items):
            return _in_sequence([cost_of(item) for item in items])
        case Choice(items):
            costs = [cost_of(item) for item in items]
            degree, work = max(cost.degree for cost in costs), max(cost.work for cost in costs)
            return Cost(sum(cost.factor for cost in costs), degree, work)
        case Group(_, item):
            return cost_of(item)
        case Backtracking(_, item):
            return Cost(1, 0, 1) if item is None else cost_of(item)._replace(degree=0)  # `re` keeps one way only
        case Repeat(item, least, most, _):
            return _repeated(cost_of(item), least, most)


def _in_sequence(costs: list[Cost]) -> Cost:
    """Return the cost of parts in a row. Each way to match one part tries the next, so the ways multiply."""
    degree = work = 0
    for cost in costs:
        work = max(work, degree + cost.work)
        degree += cost.degree
    return Cost(math.prod(float(cost.factor) for cost in costs), degree, max(work, degree))


def _repeated(cost: Cost, least: int, most: int | None) -> Cost:
    if cost == _ONE:
        return Cost(1, 1, 1) if most is None else Cost(most - least + 1)
    if most is None or most > _REPEATS_MAX:
        return _ENDLESS
    if cost.factor > _FACTOR_MAX or cost.degree > _REPEATS_MAX:
        return _ENDLESS
    factor = (cost.factor + (least == 0)) ** most * (most - least + 1)
    return Cost(factor, cost.degree * most, cost.degree * max(most - 1, 0) + cost.work)


def length_of(node: Node) -> float:
    """Estimate the length of a match of the node, in units of `_SHORT` characters.

    It takes the longest alternative of each choice, and the fewest repetitions of each part, but at least one.
    """
    match node:
        case Sequence(items):
            return sum(map(length_of, items)) or 1 / _SHORT
        case Choice(items):
            return max(map(length_of, items))
        case Repeat(item, least, _, _):
            return length_of(item) * max(least, 1)
        case Group(_, item) | Backtracking(_, item) if item is not None:
            return length_of(item)
    return 1 / _SHORT


def repeated_sets(node: Node) -> set[str]:
    """Return the sets of characters that repeat without a limit. Their longest run in a text bounds the cost.

    A longer part that repeats counts as the set of all characters.
    """
    match node:
        case Repeat(Character(source, _), _, None, _):
            return {source}
        case Repeat(_, _, None, _):
            return {ANY_CHARACTER}
        case Sequence(items) | Choice(items):
            return set().union(*map(repeated_sets, items))
        case Group(_, item) | Repeat(item, _, _, _):
            return repeated_sets(item)
        case Backtracking(_, item) if item is not None:
            return repeated_sets(item)
    return set()


def required_text(node: Node) -> str:
    """Return the longest literal text that this analysis finds in every match of the node, or "" if it finds none."""
    match node:
        case Character(_, only):
            return only
        case Group(_, item):
            return required_text(item)
        case Repeat(item, least, _, _) if least:
            return required_text(item)
        case Sequence(items):
            runs = [""]
            for item in items:
                if isinstance(item, Character) and item.only:
                    runs[-1] += item.only
                else:
                    runs += [required_text(item), ""]
            return max(runs, key=len)
    return ""
