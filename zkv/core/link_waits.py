"""How long to wait for a reply, so that a slow link is not taken for a dead one.

Each wait has a minimum, which applies on a fast link. It grows with the measured round trip and with the bytes that
must cross the link first. No wait here decides about data: after it, a message is repeated or a call gives up.
"""

from typing import Final

ROUND_TRIP_MS_MAX: Final = 1_000  # assumed where the round trip cannot be measured
BYTES_PER_MS_MIN: Final = 125  # 1 Mbit/s, assumed where the rate is not measured
_LOCAL_MS: Final = 20  # a link with a shorter round trip is assumed to be fast
_STRETCH_MAX: Final = 15
_MARGIN: Final = 4  # early retries add load to a slow process
_WEIGHT_SLOWER: Final = 0.5
_WEIGHT_FASTER: Final = 0.1


def wait_ms(least_ms: int, round_trip_ms: float, size: int = 0, bytes_per_ms: float = BYTES_PER_MS_MIN) -> int:
    """Return the wait for a reply: four round trips or `least_ms`, and the time in which `size` bytes cross the link.

    `size` counts the request, its reply, and what is queued before them.
    """
    return max(least_ms, int(_MARGIN * round_trip_ms)) + int(size / bytes_per_ms)


def connect_ms(least_ms: int, round_trip_ms: float = ROUND_TRIP_MS_MAX) -> int:
    """Return the wait for a new connection: eight round trips or `least_ms`. With keys, its first reply takes six."""
    return wait_ms(least_ms, 2 * round_trip_ms)


def stretched_ms(time_ms: int, round_trip_ms: int) -> int:
    """Return a time that suffices for a fast link, prolonged in proportion to a longer round trip."""
    return time_ms * min(max(round_trip_ms, _LOCAL_MS), _STRETCH_MAX * _LOCAL_MS) // _LOCAL_MS


def transfer_ms(size: int, distance_ms: float) -> int:
    """Return the time to allow for `size` bytes on a link of which only the round trip is known."""
    return size // BYTES_PER_MS_MIN if distance_ms >= _LOCAL_MS else 0


def within_timeout(wanted_ms: int, least_ms: int, left_ms: int) -> int:
    """Shorten a wait to half of the caller's remaining time, so that a retry fits, but not below `least_ms`."""
    return min(wanted_ms, max(least_ms, left_ms // 2))


def averaged(round_trip_ms: float, sample_ms: float) -> float:
    """Return the moving average of round trips after a further sample. It rises faster than it falls."""
    change = sample_ms - round_trip_ms
    return round_trip_ms + change * (_WEIGHT_SLOWER if change > 0 else _WEIGHT_FASTER)
