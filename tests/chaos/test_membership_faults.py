"""Tests of the membership changes of a chaos run, with a coordinator that refuses some of them."""

from typing import cast

import pytest

from zkv.core.client.request import Request
from zkv.errors import NotPossible
from zkv.lab.chaos import membership_faults
from zkv.lab.chaos.fault_context import FaultContext


class Refusing:
    """The part of a fault context that a change uses. Each request gets the next error, or succeeds."""

    def __init__(self, *errors: NotPossible) -> None:
        self.errors = list(errors)
        self.requests: list[Request[object]] = []

    def ask(self, request: Request[object]) -> None:
        self.requests.append(request)
        if self.errors:
            raise self.errors.pop(0)

    def log(self, text: str) -> None:
        pass

    def sleep(self, least_s: float, most_s: float) -> None:
        pass


def change(context: Refusing) -> None:
    membership_faults._change_node(cast(FaultContext, context), "node2", "remove")


def test_refused_change_is_repeated_with_new_requests() -> None:
    context = Refusing(NotPossible("no live majority"), NotPossible("no live majority"))
    change(context)
    assert len({id(request) for request in context.requests}) == 3


def test_change_with_unknown_outcome_is_not_repeated() -> None:
    context = Refusing(NotPossible("node2 was removed meanwhile", effect="unknown"))
    with pytest.raises(NotPossible, match="meanwhile"):
        change(context)
    assert len(context.requests) == 1
