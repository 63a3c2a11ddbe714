"""The clock of a process, made monotonic. It reports when the system clock went back (rules 8 and 19)."""


class MonotonicClock:
    """Turns clock readings into a time that never goes back.

    A clock that counts from the start of the machine must not go back. If it does, the time that has really passed is
    unknown. The time then continues from the last reading, and leases and staleness bounds from before are void.
    """

    def __init__(self) -> None:
        self.shift_ms = 0  # added to each reading
        self.last_ms: int | None = None  # the last reading

    def read(self, reading_ms: int) -> tuple[int, bool]:
        """Record a clock reading. Return it as monotonic time, and whether it is below the reading before."""
        last_ms, self.last_ms = self.last_ms, reading_ms
        went_back = last_ms is not None and reading_ms < last_ms
        if last_ms is not None and went_back:
            self.shift_ms += last_ms - reading_ms
        return reading_ms + self.shift_ms, went_back

    def peek(self, reading_ms: int) -> int | None:
        """The time for this reading, without a state change. None if the clock went back."""
        if self.last_ms is not None and reading_ms < self.last_ms:
            return None
        return reading_ms + self.shift_ms
