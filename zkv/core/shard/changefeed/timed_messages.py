"""The request of a change stream for changes with their commit times, and its reply."""

from typing import Annotated

from msgspec import Meta

from zkv import limits
from zkv.core.commit_times import Time
from zkv.core.message import Message
from zkv.core.shard.changefeed.messages import Changes, ReadChanges

_Prefix = Annotated[bytes, Meta(min_length=1, max_length=limits.KEY_BYTES_MAX)]


class ReadTimedChanges(ReadChanges, tag=64, frozen=True, gc=False):
    """As ReadChanges. A shard without commit times ignores the further fields, and the others reply TimedChanges.

    With an empty position, `since` asks for a position before all changes from that time on. With `until`, the leader
    waits for a change only until the resolved time has reached it.
    """

    since: Time
    until: Time


class TimedChanges(Changes, tag=64, frozen=True, gc=False):
    """The changes of the requested keys below `end`, without jobs, cached results, and deletions by expiry or eviction.

    - `times` has for each change its commit time or 0, and the last version of its batch.
    - `resolved`: no change after `position` has or will get a time from 1 up to this one. For a request without
      a position: each commit up to this time has happened at most LATE_MS after `until`, by the cluster's time.
    - `kept_after`, for a request without a position: all changes with a later time follow `position`.
    """

    end: bytes
    times: tuple[tuple[int, int], ...] = ()
    resolved: int = 0
    kept_after: int = 0


class Wanted(Message, frozen=True, gc=False):
    """What a refresh wants; see Selection. `is_one_of_several`: it reads other shards too, so it needs ticks."""

    prefixes: Annotated[tuple[_Prefix, ...], Meta(min_length=1)]
    kinds: Annotated[bytes, Meta(max_length=32)]
    is_one_of_several: bool


class ReadSelectedChanges(ReadTimedChanges, tag=66, frozen=True, gc=False):
    """As ReadTimedChanges, but a shard that would leave out the collections of tenants refuses it.

    With `wanted`, it is the request of a refresh, and `prefix` is empty. Unless it has `until`, it waits only for the
    transactions that were committed before it arrived. If it has a position, the reply is SelectedChanges.
    """

    wanted: Wanted | None


class SelectedChanges(TimedChanges, tag=66, frozen=True, gc=False):
    """`has_more`: `position` is before the shard's present."""

    has_more: bool = False
