"""Pass criteria of a measurement: each is printed with its bound when it is known."""

import time


class Criteria:
    """Prints criteria and counts those that are not met."""

    def __init__(self) -> None:
        self._started = time.monotonic()
        self._missed = 0

    def log(self, text: str) -> None:
        """Print a line with the time since the start."""
        print(f"{time.monotonic() - self._started:7.1f} s  {text}", flush=True)

    def at_most(self, what: str, found: float, bound: float) -> None:
        """`found` must not be above `bound`."""
        self._check(what, f"{found:,.2f} (at most {bound:,.2f})", holds=found <= bound)

    def at_least(self, what: str, found: float, bound: float) -> None:
        """`found` must not be below `bound`."""
        self._check(what, f"{found:,.2f} (at least {bound:,.2f})", holds=found >= bound)

    def none(self, what: str, found: list[str]) -> None:
        """`found` must be empty."""
        self._check(what, "; ".join(found) or "none", holds=not found)

    def status(self) -> int:
        """Return the exit status: 1 if a criterion is not met."""
        return 1 if self._missed else 0

    def _check(self, what: str, found: str, *, holds: bool) -> None:
        self._missed += not holds
        self.log(f"{'holds ' if holds else 'MISSED'}  {what}: {found}")


def report(targets: dict[str, bool]) -> int:
    """Print whether each target holds, and return the exit status: 1 if one does not."""
    for text, holds in targets.items():
        print(f"{'holds ' if holds else 'MISSED'}  {text}", flush=True)
    return 0 if all(targets.values()) else 1
