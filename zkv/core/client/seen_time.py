"""The highest commit time that a client has seen, which it passes on with each request (rule 95)."""

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext


class SeenTime:
    """The times in a client's frames. An owner with several threads sets `lock`, so that no time goes back.

    - `received` is the highest time of a reply. It is 0, and frames have no times, until the map has `documents`.
    - `read_time` is the highest time that was given to `follow`. Nodes ignore it while it is too far ahead (rule 98).
      A node that has followed a time returns it, so `received` shows that.
    - `unpromised`: a read with a read time up to this one may have missed an earlier commit.
    - `on_commits` gets the times of the client's acknowledged commits.
    """

    __slots__ = ("lock", "on_commits", "read_time", "received", "unpromised")

    def __init__(self) -> None:
        self.lock: AbstractContextManager[object] = nullcontext()
        self.on_commits: Callable[[Iterable[int]], object] = bool
        self.received = 0
        self.unpromised = 0
        self.read_time = 0

    @property
    def highest(self) -> int:
        """The later of the two times."""
        return max(self.received, self.read_time)

    def note(self, time: int, unpromised: int = 0) -> None:
        """Make the client's further commits later than `time`."""
        if time > self.received or unpromised > self.unpromised:
            with self.lock:
                self.received = max(self.received, time)
                self.unpromised = max(self.unpromised, unpromised)

    def follow(self, time: int) -> None:
        """As `note`. In shards that keep changes, further reads also see all commits up to `time` (rule 96)."""
        if time > self.read_time:
            with self.lock:
                self.read_time = max(self.read_time, time)
