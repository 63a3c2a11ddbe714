"""Drives the operations of a lease step by step, with a clock that the test sets."""

import pytest

from zkv.core.client.request import CommitRequest, KeyRequest, Request
from zkv.core.client.steps import Steps, TimeLimited, Together
from zkv.errors import ConditionFailed, ZkvError

GONE = ConditionFailed("the version has changed")


class Clock:
    def __init__(self) -> None:
        self.ms = 1_000

    def __call__(self) -> int:
        return self.ms


def by_lists(steps: Steps[object]) -> Steps[object]:
    """The same operation, for a test that answers each step with a list of results and errors."""
    try:
        step = next(steps)
        while True:
            answers = yield step
            if isinstance(step, Together):
                step = steps.send(answers)
            else:
                (answer,) = answers
                step = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
    except StopIteration as end:
        return end.value
    finally:
        steps.close()


def finish(steps: Steps[object], *results: object) -> object:
    """Send the results of the last step. Returns the result of the call."""
    with pytest.raises(StopIteration) as end:
        steps.send(results)
    return end.value.value


def operations(step: Request[object]) -> list[object]:
    found: list[object] = []
    step = step.request if isinstance(step, TimeLimited) else step
    for request in step.requests if isinstance(step, Together) else [step]:
        assert isinstance(request, KeyRequest | CommitRequest)
        found += [item[1] for item in request.items] if isinstance(request, CommitRequest) else request.items
    return found
