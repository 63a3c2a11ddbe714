"""Measures the sides of a comparison in alternation, so that a change in the machine's speed affects all alike."""

from collections.abc import Callable, Mapping


def alternating[T](sides: Mapping[str, Callable[[], T]], rounds: int) -> dict[str, list[T]]:
    """Call each side's measurement once a round, and return the results by side. Every second round is reversed."""
    results: dict[str, list[T]] = {name: [] for name in sides}
    for number in range(rounds):
        for name in list(sides)[:: -1 if number % 2 else 1]:
            results[name].append(sides[name]())
    return results
