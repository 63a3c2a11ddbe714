"""Finds a regular expression in time proportional to the text.

The automaton follows all ways to match at once. Its states are made when a text first needs them and kept, so most
characters cost a single lookup.
"""

import functools
import operator
import re
import weakref
from typing import Final, NamedTuple

from zkv.documents.meter import CURRENT, Hold, each, tick
from zkv.documents.regex.nodes import Assertion, Backtracking, Character, Choice, Group, Node, Repeat, Sequence

_PARTS_MAX = 5_000  # of an expression with its repetitions written out
_KEPT_BYTES = 32 * 1024 * 1024  # of states and transitions; above this, all are dropped
_IDLE_BYTES = 256 * 1024  # the same after the end of an operation: a validator keeps its automatons
_ENTRY_BYTES = 64  # a transition, or a part of a state

_CHARACTERS_AT_ONCE = 10_000  # between two ticks
_END = ""  # as the next character: the end of the text
_LAST_NEWLINE = "\n\n"  # as the next character: a newline at the end of the text
_WORD = re.compile(r"\w", re.A)


class IrregularError(Exception):
    """The expression needs backtracking or is too large for an automaton."""


class _Read(NamedTuple):
    """A part of the automaton that consumes one character of the set `source`, and continues at part `following`."""

    source: str
    following: int


class _Check(NamedTuple):
    """A part of the automaton that continues at part `following` if the assertion `kind` holds here."""

    kind: str
    following: int


class _Split(NamedTuple):
    """A part of the automaton that consumes nothing, and continues at all parts in `following` at once."""

    following: tuple[int, ...]


_FOUND: Final = 0  # the part at which the expression has matched


class _State(dict[str, "_State"]):
    """A state of the automaton: the set of `parts` that are active.

    As a dict, it caches the next state by character.
    """

    def __init__(self, automaton: "Automaton", parts: frozenset[int], previous: str | None) -> None:
        super().__init__()
        self.automaton = automaton
        self.parts = parts
        self.previous = previous

    def __missing__(self, character: str) -> "_State":
        representative = self.automaton.representative(character)
        if representative == character:
            following = self.automaton.follow(self, character)
        else:
            following = self[representative]
        self[character] = following
        return following


class Automaton:
    """Matches one expression as a deterministic automaton whose states are built on demand.

    `_parts` is the nondeterministic automaton. `_states` caches the sets of parts that texts have reached. That cache
    is dropped when it grows too large, which changes only the speed.
    """

    def __init__(self, node: Node) -> None:
        self._parts: list[_Read | _Check | _Split] = [_Split(())]  # _FOUND
        self._repeats = 0
        self._start = self._add(node, _FOUND)
        self._has_checks = any(isinstance(part, _Check) for part in self._parts)
        self._readers = {part.source: re.compile(part.source) for part in each(self._parts) if isinstance(part, _Read)}
        self._representatives: dict[object, str] = {}
        self._states: dict[tuple[frozenset[int], str | None], _State] = {}
        self._hold = Hold()
        self._user: object = None  # drops many states at the end of the operation that has made them

    def finds(self, text: str) -> bool:
        """Return whether the expression matches somewhere in the text."""
        body = text.removesuffix("\n")
        state = self._state(frozenset((self._start,)), None)
        for start in range(0, len(body), _CHARACTERS_AT_ONCE):
            tick()
            state = functools.reduce(operator.getitem, body[start : start + _CHARACTERS_AT_ONCE], state)
            if _FOUND in state.parts:
                return True
        if len(body) < len(text):
            state = state[_LAST_NEWLINE]
        return _FOUND in state[_END].parts

    def forget(self) -> None:
        """Drop all states. They refer to each other, so without this only the garbage collector frees them."""
        states, self._states, self._hold, self._user = self._states, {}, Hold(), None
        for state in list(states.values()):  # another thread can still add one
            state.clear()

    def _count(self, entries: int) -> None:
        if self._hold.size > _KEPT_BYTES:
            self.forget()
        if self._user is None and self._hold.size > _IDLE_BYTES:
            self._user = weakref.ref(CURRENT.get(), lambda _: self.forget())
        self._hold.add(entries * _ENTRY_BYTES)

    def representative(self, character: str) -> str:
        """Return the first character seen so far that the expression treats exactly like this one.

        Such characters share one computed transition.
        """
        tick()
        self._count(2)
        if character in (_END, _LAST_NEWLINE):
            return character
        sets = tuple(reader.match(character) is not None for reader in self._readers.values())
        return self._representatives.setdefault((sets, _kind(character)), character)

    def follow(self, state: _State, character: str) -> _State:
        """Return the state after the character. The search begins anew at each character until it has found a match."""
        parts = self._reachable(state, character)
        self._count(len(parts) + 8)
        if _FOUND in parts:
            return self._state(frozenset((_FOUND,)), None)
        following = {self._start}
        for number in parts:
            part = self._parts[number]
            if isinstance(part, _Read) and character and self._readers[part.source].match(character):
                following.add(part.following)
        return self._state(frozenset(following), _kind(character) if self._has_checks else None)

    def _state(self, parts: frozenset[int], previous: str | None) -> _State:
        key = (parts, previous)
        state = self._states.get(key)
        return self._states.setdefault(key, _State(self, parts, previous)) if state is None else state

    def _reachable(self, state: _State, character: str) -> set[int]:
        """Return all parts that the state's parts lead to without consuming a character, including those themselves.

        The search passes through splits, and through checks that hold before `character`. The result has _FOUND if the
        expression matches before that character.
        """
        pending = list(state.parts)
        seen = set(pending)
        while pending:
            part = self._parts[pending.pop()]
            if isinstance(part, _Split):
                following = part.following
            elif isinstance(part, _Check) and _holds(part.kind, state.previous, character):
                following = (part.following,)
            else:
                continue
            pending += [number for number in following if number not in seen]
            seen.update(following)
        return seen

    def _add(self, node: Node, following: int) -> int:
        """Add the parts of a node, which goes on at `following`, and return the number of the part at which it begins.

        Raises IrregularError if the node needs backtracking, or the automaton becomes too large.
        """
        match node:
            case Character(source, _):
                return self._append(_Read(source, following))
            case Assertion(kind):
                return self._append(_Check(kind, following))
            case Sequence(items):
                return functools.reduce(lambda after, item: self._add(item, after), reversed(items), following)
            case Choice(items):
                return self._append(_Split(tuple(self._add(item, following) for item in items)))
            case Group(_, item):
                return self._add(item, following)
            case Repeat():
                return self._add_repeat(node, following)
            case Backtracking():
                raise IrregularError

    def _add_repeat(self, node: Repeat, following: int) -> int:
        first = following
        self._repeats += node.most or node.least  # an empty group adds no part
        if self._repeats > 10 * _PARTS_MAX:
            raise IrregularError
        if node.most is None:
            first = self._append(_Split(()))
            self._parts[first] = _Split((self._add(node.item, first), following))
        for _ in range((node.most or node.least) - node.least):
            first = self._append(_Split((self._add(node.item, first), following)))
        for _ in range(node.least):
            first = self._add(node.item, first)
        return first

    def _append(self, part: _Read | _Check | _Split) -> int:
        if len(self._parts) == _PARTS_MAX:
            raise IrregularError
        self._parts.append(part)
        return len(self._parts) - 1


def _kind(character: str) -> str:
    """Return the class of a character as far as assertions care: a newline, a word character, or any other."""
    if character[:1] == "\n":
        return "\n"
    return "a" if _WORD.match(character) else "."


def _holds(kind: str, previous: str | None, following: str) -> bool:
    """Return whether an assertion holds between two characters. `previous` is None at the start."""
    match kind:
        case r"\A":
            return previous is None
        case "^":
            return previous is None or (previous == "\n" and following != _END)
        case "$":
            return following == _END or following[0] == "\n"
        case r"\Z":
            return following in (_END, _LAST_NEWLINE)
        case r"\z":
            return following == _END
    is_boundary = (_WORD.match(previous or "") is None) != (_WORD.match(following) is None)
    return is_boundary is (kind == r"\b")
