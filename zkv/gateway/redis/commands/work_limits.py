"""Checks that refuse a command before it does work or takes memory out of proportion to its input."""

from collections.abc import Callable, Sequence

from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import above_limit


def check_string(length: int) -> None:
    """Raise RedisError if a string of this length exceeds COMPUTED_STRING_BYTES_MAX."""
    if length > limits.COMPUTED_STRING_BYTES_MAX:
        raise above_limit("the value", limits.COMPUTED_STRING_BYTES_MAX)


def check_passes(steps: int, elements: int) -> None:
    """Raise RedisError if `steps`, a command's visits of elements, exceed PASSES_MAX times its `elements`.

    Up to REPEATED_ELEMENTS_MAX steps are always allowed.
    """
    if steps > max(elements * limits.PASSES_MAX, limits.REPEATED_ELEMENTS_MAX):
        raise above_limit("the work of the command", limits.PASSES_MAX, "passes through its elements")


def check_repeated_keys(keys: Sequence[bytes], elements: Callable[[bytes], int]) -> None:
    """Apply `check_passes` to a command that goes through the elements of a key each time that it names the key."""
    if len(keys) > limits.PASSES_MAX:
        counts = {key: elements(key) for key in dict.fromkeys(keys)}
        check_passes(sum([counts[key] for key in keys]), sum(counts.values()))
