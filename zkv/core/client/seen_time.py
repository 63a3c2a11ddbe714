"""The highest commit time that a client has seen, which it passes on with each request (rule 95)."""


class SeenTime:
    """The times in a client's frames. Any thread may use them.

    `highest` is 0 while the client's map lacks the table `documents`; its frames then have no times.
    `read_time` is the highest time that was given to `follow`.
    """

    __slots__ = ("highest", "read_time")

    def __init__(self) -> None:
        self.highest = 0
        self.read_time = 0

    def note(self, time: int) -> None:
        """Make the client's further commits later than `time`."""
        if time > self.highest:
            self.highest = time

    def follow(self, time: int) -> None:
        """As `note`. In shards that keep changes, further reads also see all commits up to `time` (rule 96)."""
        self.note(time)
        if time > self.read_time:
            self.read_time = time
