"""The cluster's setting of the election timeout, from which leases follow (rule 78)."""

from math import ceil
from typing import Annotated, Final

from msgspec import Meta

from zkv import limits
from zkv.core.message import Message

ELECTION_MS_MAX: Final = 5_000  # a process that has lost its setting assumes this one
ElectionMs = Annotated[int, Meta(ge=limits.ELECTION_MS_MIN, le=ELECTION_MS_MAX)]
_ROUND_TRIPS: Final = 3  # a candidate waits half an election timeout for a round trip and two flushes


class ElectionSetting(Message, tag=178, frozen=True, gc=False):
    """Coordinator to node, with each HeartbeatAck once an operator has set the election timeout.

    `longest_ms` is the highest value so far, which a node that is cut off may still have.
    """

    election_ms: ElectionMs = limits.ELECTION_MS_MIN
    longest_ms: ElectionMs = limits.ELECTION_MS_MIN


def election_ms_for(round_trip_ms: float) -> int:
    """Return the election timeout that suits this round trip: the default, or else whole seconds."""
    if round_trip_ms <= limits.ELECTION_MS_MIN // 2:
        return limits.ELECTION_MS_MIN
    return min(ceil(_ROUND_TRIPS * round_trip_ms / 1_000) * 1_000, ELECTION_MS_MAX)
