"""Parses regular expressions in the syntax of PCRE, which MongoDB uses."""

import re

from zkv.documents import limits
from zkv.documents.meter import tick
from zkv.documents.regex.backtracking_cost import ANY_CHARACTER
from zkv.documents.regex.character_sets import SETS, escaped_character, escaped_set, invalid, parse_class, unsupported
from zkv.documents.regex.nodes import (
    Assertion,
    Backtracking,
    Character,
    Choice,
    Group,
    Node,
    Repeat,
    Sequence,
    python_source,
)
from zkv.documents.regex.ranges import Ranges, class_source

_QUOTED = re.compile(r"(\\c.|\\[^Q])|\\Q(.*?)(?:\\E|\Z)", re.S)
_REPEAT = re.compile(r"([*+?])|\{([0-9]{1,99})(,?)([0-9]{0,99})\}")
_IGNORED = re.compile(r"\(\?#[^)]*\)|\\E")
_IGNORED_IF_EXTENDED = re.compile(_IGNORED.pattern + r"|[\t-\r \x85\u200e\u200f\u2028\u2029]+|#[^\n]*")
_NO_NEWLINE = r"[^\n]"
_OCTAL = re.compile(r"\\[1-7][0-7]{2}")  # a back reference has at most two digits
_COUNTS: dict[str, tuple[int, int | None]] = {"*": (0, None), "+": (1, None), "?": (0, 1)}
_FLAGS = re.compile(r"\(\?([imsx]*)(?:-([imsx]+))?([:)])")
_GROUP = re.compile(r"\((?![?*])|\(\?(?:P?<|')([A-Za-z_]\w*)[>']", re.A)
_LOOK = re.compile(r"\(\?(?:<?[=!]|>)")
_REFERENCE = re.compile(r"\\([1-9]\d?)|\\g\{?([1-9]\d?)\}?|(?:\\k[<{']|\(\?P=)(\w+)[>}')]", re.A)
_ASSERTIONS = frozenset("AZzbB")


def parse(pattern: str, options: str) -> Node:
    """Parse a regular expression. `options` are letters of "imsx". Raises `DocumentError`."""
    pattern = _QUOTED.sub(lambda found: found[1] or _quoted(found[2]) or r"\E", pattern)
    parser = _Parser(pattern, frozenset(options))
    node = parser.alternatives()
    if parser.position < len(pattern):
        raise invalid("unmatched closing parenthesis")
    return node


def _quoted(text: str) -> str:
    """Return the text with each character as a hexadecimal escape, so that it matches literally in any context."""
    return "".join(f"\\x{{{ord(character):x}}}" for character in text)


class _Parser:
    """A recursive-descent parser that builds the nodes of a PCRE pattern. `position` is the next character to read."""

    def __init__(self, pattern: str, flags: frozenset[str]) -> None:
        self.pattern = pattern
        self.position = 0
        self.flags = flags
        self.depth = 0
        self.ranges = 0  # of all classes

    def alternatives(self) -> Node:
        """Parse the alternatives up to a closing parenthesis or the end of the pattern, and return their node.

        The parenthesis is not consumed. Flags that the alternatives set end with them.
        """
        flags = self.flags
        self.depth += 1
        if self.depth > limits.PATTERN_LEVELS_MAX:
            raise invalid("parentheses are too deeply nested")
        items = [self._sequence()]
        while self.pattern.startswith("|", self.position):
            self.position += 1
            items.append(self._sequence())
        self.flags = flags
        self.depth -= 1
        return items[0] if len(items) == 1 else Choice(items)

    def _sequence(self) -> Node:
        items: list[Node] = []
        while self._skip() < len(self.pattern) and self.pattern[self.position] not in "|)":
            tick()
            part = self._part()
            if part is not None:
                items.append(self._repeated(part))
        return items[0] if len(items) == 1 else Sequence(items)

    def _skip(self) -> int:
        """Go past comments, and past white space if it has no meaning. Returns the position."""
        ignored = _IGNORED_IF_EXTENDED if "x" in self.flags else _IGNORED
        while found := ignored.match(self.pattern, self.position):
            self.position = found.end()
        return self.position

    def _repeated(self, part: Node) -> Node:
        """Consume a quantifier such as `*` or `{2,5}`, and return the node that repeats `part`.

        Without a quantifier, return `part` itself.
        """
        found = _REPEAT.match(self.pattern, self._skip())
        if found is None:
            return part
        if isinstance(part, Assertion):
            raise invalid("quantifier does not follow a repeatable item")
        self.position = found.end()
        sign, least, comma, most = found.groups()
        suffix = self.pattern[self._skip() : self.position + 1]
        suffix = suffix if suffix in ("?", "+") else ""
        self.position += len(suffix)
        counts = _COUNTS[sign] if sign else (int(least), int(most) if most else None if comma else int(least))
        if max(counts[0], counts[1] or 0) > limits.PATTERN_REPETITIONS_MAX:
            raise invalid("number too big in {} quantifier")
        if counts[1] is not None and counts[1] < counts[0]:
            raise invalid("numbers out of order in {} quantifier")
        if isinstance(part, Sequence | Repeat):
            part = Group("(?:", part)
        repeat = Repeat(part, *counts, "" if suffix == "+" else suffix)
        return Backtracking(f"(?>{python_source(repeat)})", repeat) if suffix == "+" else repeat

    def _part(self) -> Node | None:
        """Parse one character, class, group or assertion.

        Returns None for `(?i)` and the like, which only set flags.
        """
        character = self.pattern[self.position]
        if character == "(":
            return self._group()
        if character == "\\":
            return self._escape()
        if character == "[":
            ranges, self.position = parse_class(self.pattern, self.position, ignores_case="i" in self.flags)
            return self._from_set(ranges)
        if _REPEAT.match(self.pattern, self.position):
            raise invalid("quantifier does not follow a repeatable item")
        self.position += 1
        if character == ".":
            return Character(ANY_CHARACTER if "s" in self.flags else _NO_NEWLINE)
        if character == "^":
            return Assertion("^" if "m" in self.flags else r"\A")
        if character == "$":
            return Assertion("$" if "m" in self.flags else r"\Z")
        return self._character(character)

    def _character(self, character: str) -> Character:
        if "i" not in self.flags or character in "\u0130\u0131":  # only `re` takes these two for cases of i
            return Character(re.escape(character), character)
        return Character("[iI]" if character in "iI" else f"(?i:{re.escape(character)})")

    def _from_set(self, ranges: Ranges) -> Character:
        source, work = class_source(ranges)
        self.ranges += work
        if self.ranges > limits.PATTERN_RANGES_MAX:
            raise invalid("regular expression is too large")
        return Character(source)

    def _group(self) -> Node | None:
        rest = self.pattern[self.position : self.position + 200]
        if found := _FLAGS.match(rest):
            return self._flags(found)
        if found := _LOOK.match(rest):
            item = self._content(found.end())
            return Backtracking(_look(found[0], item), item)
        if found := _REFERENCE.match(rest):
            return self._reference(found)
        if found := _GROUP.match(rest):
            return Group(f"(?P<{found[1]}>" if found[1] else "(", self._content(found.end()))
        raise unsupported(rest[:3])

    def _content(self, opening: int) -> Node:
        """Parse a group whose opening, such as `(?:`, is `opening` characters long, and return its content.

        The position moves past the closing parenthesis.
        """
        self.position += opening
        item = self.alternatives()
        self._close(self.position if self.pattern.startswith(")", self.position) else -1)
        return item

    def _close(self, position: int) -> None:
        if position < 0:
            raise invalid("missing closing parenthesis")
        self.position = position + 1

    def _flags(self, found: re.Match[str]) -> Node | None:
        """Apply `(?i)` to the rest of the current group and return None, or parse `(?i:...)` and return that group."""
        outer = self.flags
        self.flags = (outer | set(found[1])) - set(found[2] or "")
        if found[3] == ")":
            self.position += found.end()
            return None
        item = self._content(found.end())
        self.flags = outer
        return Group("(?:", item)

    def _reference(self, found: re.Match[str]) -> Node:
        self.position += found.end()
        number, name = found[1] or found[2], found[3]
        source = f"\\{number}" if number else f"(?P={name})"
        return Backtracking(f"(?{'i' if 'i' in self.flags else ''}:{source})")

    def _escape(self) -> Node:
        letter = self.pattern[self.position + 1 : self.position + 2]
        if letter and letter in _ASSERTIONS:
            self.position += 2
            return Assertion(f"\\{letter}")
        if escaped := escaped_set(self.pattern, self.position):
            ranges, self.position = escaped
            return self._from_set(ranges)
        if letter == "N" and not self.pattern.startswith("{U+", self.position + 2):
            self.position += 2
            return Character(_NO_NEWLINE)
        if letter == "R":
            self.position += 2
            newline = self._from_set(SETS["v"])
            return Backtracking(f"(?>\\r\\n|{newline.source})", newline)
        rest = self.pattern[self.position : self.position + 200]
        if not _OCTAL.match(rest) and (found := _REFERENCE.match(rest)):
            return self._reference(found)
        if letter and letter in "gNXKGC":
            raise unsupported(f"\\{letter}")
        character, self.position = escaped_character(self.pattern, self.position + 1)
        return self._character(character)


def _look(opening: str, item: Node) -> str:
    """Return a lookaround or an atomic group in the syntax of `re`.

    A lookbehind with alternatives becomes one lookbehind for each, because `re` requires a fixed length.
    """
    if not opening.startswith("(?<") or not isinstance(item, Choice):
        return f"{opening}{python_source(item)})"
    parts = [f"{opening}{python_source(branch)})" for branch in item.items]
    return f"(?>{('|' if opening == '(?<=' else '').join(parts)})"
