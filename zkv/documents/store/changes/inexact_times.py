"""Puts a gateway's tag into its inexact times, so that each gateway can tell which one has given a time out (rule 97).

The tag is in the bits that hold the shard in a commit time. See `change_streams.opened_streams` for its use.
"""

from typing import Final

from zkv.core.commit_times import SPACING

GATEWAY_TAGS: Final = 1_024


def gateway_of(time: int) -> int:
    """Return the tag in an inexact time."""
    return time // SPACING % GATEWAY_TAGS


class InexactTimes:
    """The inexact times of one process. Only a gateway has a `tag`.

    No time that was given out is after `last`, and no further command gets one before `floor`.
    """

    __slots__ = ("floor", "last", "tag")

    def __init__(self) -> None:
        self.tag: int | None = None
        self.floor = self.last = 0

    def tagged(self, time: int, mark: int) -> int:
        """Return the first time with the tag and this mark that is after the commits up to `time`."""
        assert self.tag is not None
        slot = max(time, self.floor) // SPACING
        return (slot + (self.tag - slot) % GATEWAY_TAGS) * SPACING + mark

    def give(self, time: int, mark: int) -> int:
        """As `tagged`, for a time that a client gets."""
        time = self.tagged(time, mark)
        self.last = max(self.last, time)
        return time

    def raise_floor(self, time: int, mark: int) -> int:
        """Return a new `floor`, which is after this time and after all that were given out. `last` gets this mark."""
        self.floor = (max(self.last, time) // SPACING + 1) * SPACING
        self.last = self.tagged(self.floor, mark)
        return self.floor
