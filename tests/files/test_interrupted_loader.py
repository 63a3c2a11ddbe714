"""Ctrl-C ends the reading of a file also while a batch waits for an earlier write of its key."""

from typing import Any

from zkv.files.loader import Loader
from zkv.files.row import Line


class Driver:
    """Answers nothing until `is_silent` is False. A turn that waits stands for the time in which Ctrl-C arrives."""

    outstanding = 0

    def __init__(self) -> None:
        self.is_silent = True
        self.waits = 0
        self.callbacks: list[Any] = []

    def submit(self, request: object, callback: Any) -> None:
        self.callbacks.append(callback)

    def turn(self, most_ms: int | None = None) -> None:
        self.waits += most_ms is None
        assert self.waits < 10, "the wait ignores Ctrl-C"
        if not self.is_silent:
            self.drain()

    def drain(self) -> None:
        while self.callbacks:
            self.callbacks.pop(0)({})


def test_rows_before_the_interruption_are_still_written() -> None:
    driver: Any = Driver()
    loader = Loader(driver, "default", lambda: driver.waits > 0)
    loader.load(Line(number, b"%d" % (number % 500), b"value") for number in range(2_000))
    assert (loader.stored, len(driver.callbacks)) == (0, 1)
    driver.is_silent = False
    loader.finish()
    assert (loader.stored, loader.rejected) == (1_000, 0)
