"""Histories of a growing set."""

import random

from zkv.testing.checkers.history import Args, Call, Outcome, Verb


def add(element: str, start: int, end: int | None, effect: str = "done") -> Call:
    """An add of one element."""
    return Call("w", "s", Verb.ADD, Args(element), start, end, None, effect)


def members(start: int, end: int, *elements: str, stale_ms: int | None = None) -> Call:
    """A read of all elements."""
    return Call("r", "s", Verb.MEMBERS, Args(), start, end, Outcome(members=elements), "done", stale_ms)


def busy_set(rng: random.Random) -> list[Call]:
    """A correct history. Each operation takes effect at one moment; a fifth of the adds have an unknown outcome."""
    operations: list[tuple[int, int, int, str | None]] = []
    for number in range(200):
        at = rng.randrange(10_000)
        operations.append((at, at - rng.randrange(1, 300), at + rng.randrange(1, 300), f"e{number}"))
    operations += [(at, at - rng.randrange(1, 300), at + rng.randrange(1, 300), None) for at in range(0, 11_000, 500)]
    present: list[str] = []
    calls = []
    for _, start, end, element in sorted(operations):
        if element is None:
            calls.append(members(start, end, *present))
            continue
        lost = rng.random() < 0.2
        if not lost or rng.random() < 0.5:
            present.append(element)
        calls.append(add(element, start, None if lost else end, "unknown" if lost else "done"))
    return calls


def without_element(history: list[Call], element: str) -> list[Call]:
    """The same history, but no read returns this element."""
    return [
        members(call.invoked_ns, call.completed_ns or 0, *set(call.outcome.members or ()) - {element})
        if call.op is Verb.MEMBERS and call.outcome is not None
        else call
        for call in history
    ]
