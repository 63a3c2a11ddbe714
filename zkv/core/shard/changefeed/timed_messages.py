"""The request of a change stream for changes with their commit times, and its reply."""

from zkv.core.commit_times import Time
from zkv.core.shard.changefeed.messages import Changes
from zkv.core.shard.large_values.read_groups import ReadHeaderChanges


class ReadTimedChanges(ReadHeaderChanges, tag=64, frozen=True, gc=False):
    """As ReadHeaderChanges. A shard without commit times ignores the further fields, and the others reply TimedChanges.

    With an empty position, `since` asks for a position before all changes from that time on. With `until`, the leader
    waits for a change only until the resolved time has reached it.
    """

    since: Time
    until: Time


class TimedChanges(Changes, tag=64, frozen=True, gc=False):
    """The changes of the requested keys below `end`, without app rows and deletions by expiry or eviction.

    - `times` has for each change its commit time or 0, and the last version of its batch.
    - `resolved`: no change after `position` has or will get a time from 1 up to this one. For a request without
      a position: each commit up to this time has happened at most LATE_MS after `until`, by the cluster's time.
    - `kept_after`, for a request without a position: all changes with a later time follow `position`.
    """

    end: bytes
    times: tuple[tuple[int, int], ...] = ()
    resolved: int = 0
    kept_after: int = 0
