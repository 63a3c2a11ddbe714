"""Reads the times of release 0.6.0, which are stamps of a gateway's clock. A write got its stamp before its commit.

Below the millisecond and a counter, a stamp has the odd tag of its gateway, a bit for the time of a read, and a bit
that programs set by adding 1. The last five bits can look like the mark OF_CLUSTER.
"""

from typing import Final

from zkv.core.commit_times import SPACING
from zkv.documents.store.changes.cluster_time import INEXACT, OF_CLUSTER, is_built

READ_BIT: Final = 2


def tag_of(time: int) -> int:
    """Return the tag of the process that can have given out this time as a stamp, or 0."""
    return time % 2**16 >> 2 if time & INEXACT and not is_built(time) else 0


def is_surely_stamp(time: int) -> bool:
    """Whether the bits alone show that this time is a stamp."""
    return bool(tag_of(time)) and time % SPACING - OF_CLUSTER not in (0, 1)


def is_left_out(stamp: int, commit_time: int, start: int) -> bool:
    """Whether a stream from the time `start` may begin after an event with this stamp and commit time.

    A read can have missed a write with any earlier stamp. A program that adds 1 may have seen a part of that commit.
    """
    compares_stamps = not commit_time if is_built(start) else is_surely_stamp(start) and not start & READ_BIT
    return compares_stamps and 0 < stamp < start - 1
