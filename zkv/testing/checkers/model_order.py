"""Checks linearizability against a model: one order of the operations must explain their results and fit their times.

Flushes, drops and evictions are operations too. So the model says what must be gone, and what must still be there.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from zkv.errors import Effect
from zkv.testing.checkers.history import ENDLESS_NS

State = dict[tuple[str, str], Any]  # by table or collection, and key; the values are hashable
Change = Callable[[State], bool]  # changes the state, and returns whether the state allows the operation's result
_Option = tuple[frozenset[tuple[tuple[str, str], Hashable]], frozenset[int]]  # a state, and the open operations in it
_SHOWN_STATES: Final = 3


@dataclass(slots=True, eq=False)
class Operation:
    """An operation of a history. `change` applies it to a state of the model, and `text` describes it in a failure.

    With the effect "unknown", it takes effect before `ended_ns` or never. With `repeats`, it may take effect several
    times. One that `only_reads` takes effect in the first state that allows it, so it adds no orders to try.
    """

    text: str
    change: Change
    began_ns: int
    ended_ns: int = ENDLESS_NS
    effect: Effect = "unknown"
    repeats: bool = False
    only_reads: bool = False


def contradiction(operations: Iterable[Operation]) -> str:
    """Describe the first operation that no order explains, or return "". The model begins with an empty state."""
    possible = [operation for operation in operations if operation.effect != "none"]
    times = [(operation.began_ns, False, number) for number, operation in enumerate(possible)]
    times += [(operation.ended_ns, True, number) for number, operation in enumerate(possible)]
    options: set[_Option] = {(frozenset(), frozenset())}
    running: set[int] = set()
    for at_ns, is_end, number in sorted(times):
        if not is_end:
            running.add(number)
        elif at_ns < ENDLESS_NS:
            reached = _reachable(options, running, possible)
            is_optional = possible[number].effect == "unknown"
            options = {(state, done - {number}) for state, done in reached if is_optional or number in done}
            if not options:
                return _describe(possible[number], reached)
            running.remove(number)
    return ""


def _reachable(options: set[_Option], running: set[int], operations: Sequence[Operation]) -> set[_Option]:
    """Return the given options, and all that follow from them when further running operations take effect.

    An option is a possible state of the model, with the running operations that have already taken effect in it.
    """
    reads = {number for number in running if operations[number].only_reads}

    def with_reads(state: State, done: frozenset[int]) -> frozenset[int]:
        return done.union([number for number in reads - done if operations[number].change(state)])

    reached = {(frozen, with_reads(dict(frozen), done)) for frozen, done in options} if reads else set(options)
    waiting = list(reached)
    while waiting:
        frozen, done = waiting.pop()
        for number in running - reads:
            operation, state = operations[number], dict(frozen)
            if (number in done and not operation.repeats) or not operation.change(state):
                continue
            is_counted = operation.effect == "done" or not operation.repeats
            option = frozenset(state.items()), with_reads(state, done | {number} if is_counted else done)
            if option not in reached:
                reached.add(option)
                waiting.append(option)
    return reached


def _describe(operation: Operation, options: set[_Option]) -> str:
    states = sorted({str(dict(sorted(state, key=str))) for state, _ in options})
    return (
        f"from {operation.began_ns / 1e9:.6f} to {operation.ended_ns / 1e9:.6f} s, {operation.text}; "
        f"but the model allows only {' or '.join(states[:_SHOWN_STATES])}{' or ...' if states[_SHOWN_STATES:] else ''}"
    )


def removal(is_removed: Callable[[tuple[str, str], Any], bool]) -> Change:
    """The change that removes the entries of a state for whose keys and values the function is true."""

    def change(state: State) -> bool:
        for key in [key for key, value in state.items() if is_removed(key, value)]:
            del state[key]
        return True

    return change


def emptying(name: str) -> Change:
    """The change that removes all entries of a table or collection."""
    return removal(lambda key, value: key[0] == name)
