"""Matches regular expressions without blocking the process, whatever the expression and the text are.

Python's `re` is fast, but its backtracking can take exponential time. So it only gets texts that are short enough for
the expression. Longer texts go to an automaton. If the expression needs backtracking and the text could take too many
steps, the match is refused.
"""

import functools
import re
from collections.abc import Callable, Collection

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import CURRENT, each, tick, ticking
from zkv.documents.regex.automaton import Automaton, IrregularError
from zkv.documents.regex.backtracking_cost import cost_of, length_of, repeated_sets, required_text
from zkv.documents.regex.character_sets import invalid
from zkv.documents.regex.nodes import Assertion, Node, Sequence, python_source
from zkv.documents.regex.parser import parse

_LINEAR_STEPS_MAX = 1_000_000  # of `re` in one text, if the automaton is no faster; it can pause
_SHORT_STEPS_MAX = 20_000  # if there is another way, since a query can have thousands of texts
_DEGREE_MAX = 30  # a higher power of 2 is above each limit
_SHORT_CHARACTERS = 1_000  # of an expression, which `re` compiles within a few ms
OPTIONS = "imsxu"  # u has no effect


class Pattern:
    """A compiled regular expression, which chooses for each text between `re` and an automaton.

    `re` is safe for texts shorter than `_length_max`. `_required` is a literal that every match contains, so a long
    text without it needs no search.
    """

    def __init__(self, pattern: str, options: str) -> None:
        self._node = parse(pattern, options)
        if len(pattern) > _SHORT_CHARACTERS or len(python_source(self._node)) > _SHORT_CHARACTERS:
            CURRENT.get().run_long(self._prepare)
        else:
            self._prepare()

    def _prepare(self) -> None:
        try:
            self._expression = re.compile(python_source(self._node))
        except (re.error, OverflowError) as error:
            raise invalid(str(error)) from None
        cost = cost_of(self._node)
        self._cost = cost._replace(factor=cost.factor * max(length_of(self._node), 1))
        self._required = required_text(self._node)
        self._is_anchored = _is_anchored(self._node)
        self._length_max = self._longest_text()

    def matches(self, text: str) -> bool:
        """Return whether the expression matches anywhere in the text. Raises DocumentError if it is too costly."""
        if len(text) < self._length_max:
            return self._expression.search(text) is not None
        return self.searcher()(text)

    def matching(self, texts: Collection[str]) -> list[object]:
        """Return a true value for each text that `matches`. Many short texts cost no Python call each."""
        if sum(map(len, texts)) + len(texts) < self._length_max:  # they take no more steps than one such text
            tick()
            return list(map(self._expression.search, texts))
        return list(map(self.searcher(), texts))

    def searcher(self) -> Callable[[str], bool]:
        """Return a function like `matches` that keeps its automaton, for the many texts of one query.

        That function raises DocumentError if the expression needs backtracking, and a text could take too many steps.
        """
        search, length_max = self._expression.search, self._length_max
        required = self._required
        finders: list[Callable[[str], bool]] = []  # for long texts; made for the first one

        def matches(text: str) -> bool:
            tick()
            if len(text) < length_max:
                return search(text) is not None
            if required not in text:
                return False
            if not finders:
                finders.append(self._finder())
            return finders[0](text)

        return matches

    def _finder(self) -> Callable[[str], bool]:
        try:
            return _Search(Automaton(self._node)).finds
        except IrregularError:
            return lambda text: self.expression_for(text).search(text) is not None

    def expression_for(self, text: str) -> re.Pattern[str]:
        """Return the expression for `re`, to find where it matches in this text.

        Raises `DocumentError` if this can take too long.
        """
        if len(text) >= self._length_max and self._steps(text) > limits.PATTERN_STEPS_MAX:
            what = f"Regular expression can need too many steps for a text of {len(text)} characters"
            raise DocumentError(what, Code.ExceededMemoryLimit)
        return self._expression

    def _longest_text(self) -> int:
        """Return the length of text from which `re` could take too many steps."""
        degree = self._cost.work + (not self._is_anchored)  # else a search begins at each character
        if degree <= 1:
            return int(_LINEAR_STEPS_MAX / self._cost.factor)
        return int((_SHORT_STEPS_MAX / self._cost.factor) ** (1 / degree))

    def _steps(self, text: str) -> float:
        """Return how many steps the text can take at most, from its longest run of characters that can repeat."""
        ticked = ticking(lambda found: found)
        runs = (
            found.end() - found.start()
            for repeats in each(self._repeats)
            for found in map(ticked, repeats.finditer(text))
        )
        places = 1 if self._is_anchored else len(text)
        return self._cost.factor * float(max(runs, default=1)) ** min(self._cost.work, _DEGREE_MAX) * max(places, 1)

    @functools.cached_property
    def _repeats(self) -> list[re.Pattern[str]]:
        return [re.compile(f"{source}+") for source in each(repeated_sets(self._node))]


class _Search:
    """Wraps an automaton, and drops its cached states when this object is deleted at the end of its query."""

    def __init__(self, automaton: Automaton) -> None:
        self._automaton = automaton

    def finds(self, text: str) -> bool:
        return self._automaton.finds(text)

    def __del__(self) -> None:
        self._automaton.forget()


@functools.lru_cache(maxsize=100)
def compile_pattern(pattern: str, options: str = "") -> Pattern:
    """Compile a regular expression in the syntax of PCRE. Raises `DocumentError` if it is not valid."""
    for letter in options:
        if letter not in OPTIONS:
            raise DocumentError(f"invalid flag in regex options: {letter}", 51108)
    if "\0" in pattern:
        raise DocumentError("Regular expression cannot contain an embedded null byte")
    if len(pattern) > limits.PATTERN_CHARACTERS_MAX:
        raise invalid("pattern string is longer than the limit")
    return Pattern(pattern, options)


def _is_anchored(node: Node) -> bool:
    first = node.items[0] if isinstance(node, Sequence) and node.items else node
    return first == Assertion(r"\A")
