"""Requests to wait until a row or a range changes.

A client states what it knows as the conditions of an atomic batch. The leader replies when one of them does not hold.
The conditions describe rows, not events, so a client can repeat the request at any leader: a change that happened in
between is found at once.
"""

from typing import Annotated

from msgspec import Meta

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.atomic_batch import CheckRange, CheckVersion
from zkv.core.shard.commands import Count, Key
from zkv.ids import ShardId

CONDITIONS_MAX = 100
UNUSED_VERSION = 2**63 - 1  # no row has it, so a condition with it never holds
PLACE_MS_MAX = 10_000


class WaitForChange(Message, tag=5, frozen=True, gc=False):
    """Reply as soon as one of the conditions does not hold, or when `budget_ms` has passed."""

    id: Count
    shard: ShardId
    range_version: Count
    budget_ms: Annotated[int, Meta(ge=0, le=limits.DEADLINE_MS_MAX)]
    conditions: Annotated[tuple[CheckVersion | CheckRange, ...], Meta(min_length=1, max_length=CONDITIONS_MAX)]

    @property
    def count(self) -> int:
        """The number of operations."""
        return 1


class WaitInLine(WaitForChange, tag=53, frozen=True, gc=False):
    """A wait whose conditions count only while its `ticket` is the first in the `line`.

    The ticket keeps its place for `place_ms` after the reply. With 0, it leaves the line now.
    """

    line: Key
    ticket: Annotated[bytes, Meta(max_length=16)]
    place_ms: Annotated[int, Meta(ge=0, le=PLACE_MS_MAX)]


class Changed(Message, tag=5, frozen=True, gc=False):
    """Whether a condition does not hold any more. False: the time has passed without a change."""

    id: int
    changed: bool
