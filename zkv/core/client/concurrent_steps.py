"""Runs several operations side by side, so that their requests share round trips."""

from collections.abc import Sequence
from itertools import islice
from typing import Any

from zkv.core.client.request import Request
from zkv.core.client.steps import Steps, Together
from zkv.errors import ZkvError


def concurrently[T](operations: Sequence[Steps[T]]) -> Steps[list[T]]:
    """Run all operations to their ends, and return their results, or raise the first of their errors.

    They may yield requests and `Together`, but no other special step.
    """
    if len(operations) == 1:
        return [(yield from operations[0])]
    results: list[Any] = [None] * len(operations)
    answers: dict[int, object] = dict.fromkeys(range(len(operations)))
    while steps := _resume(operations, answers, results):
        requests: list[Request[Any]] = []
        for step in steps.values():
            requests += step.requests if isinstance(step, Together) else [step]
        replies = iter((yield Together(requests)))
        answers = {}
        for place, step in steps.items():
            answers[place] = list(islice(replies, len(step.requests))) if isinstance(step, Together) else next(replies)
    for result in results:
        if isinstance(result, ZkvError):
            raise result
    return results


def _resume[T](
    operations: Sequence[Steps[T]], answers: dict[int, object], results: list[Any]
) -> dict[int, Request[Any]]:
    """Give each operation its answer, and return the next steps. The result or error of the others is stored."""
    steps = {}
    for place, answer in answers.items():
        operation = operations[place]
        try:
            steps[place] = operation.throw(answer) if isinstance(answer, ZkvError) else operation.send(answer)
        except StopIteration as end:
            results[place] = end.value
        except ZkvError as error:
            results[place] = error
    return steps
