"""Runs the steps of a check in their order."""

from collections.abc import Callable, Iterator
from typing import Literal, NamedTuple

from zkv.lab.course.servers import StepFailed

Steps = dict[str, Callable[[], None]]


class Outcome(NamedTuple):
    """The result of one step. Only a failed step has `seen` and `advice`."""

    step: str
    result: Literal["ok", "failed", "skipped"]
    seen: str = ""
    advice: str = ""


def run_steps(steps: Steps) -> Iterator[Outcome]:
    """Yield the outcome of each step. Each needs the earlier ones, so those after a failure are skipped."""
    remaining = iter(steps)
    for title in remaining:
        try:
            steps[title]()
        except StepFailed as failure:
            yield Outcome(title, "failed", failure.seen, failure.advice)
            break
        yield Outcome(title, "ok")
    for title in remaining:
        yield Outcome(title, "skipped")
