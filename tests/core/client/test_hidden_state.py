"""State and checks that a class keeps outside its fields count in memo keys, but not in what is stored."""

from dataclasses import dataclass
from functools import cached_property

import pytest
from pydantic import BaseModel

from zkv.client.memoize.arguments import written
from zkv.client.models.building import build
from zkv.core.client.codecs.diagnosis import changed_part
from zkv.core.client.codecs.types import json_functions


@dataclass
class Price:
    net: int

    def __init__(self, net: int) -> None:
        if net < 0:
            raise ValueError("a price is not negative")
        self.net = net

    @cached_property
    def gross(self) -> int:
        return 2 * self.net

    @cached_property
    def connection(self) -> object:
        return object()


class Offer(BaseModel):
    prices: list[Price]


@pytest.mark.parametrize("count", [1, 20])
def test_a_cached_property_is_state_only_if_it_differs_from_its_function(count: int) -> None:
    used, assigned = Price(1), Price(1)
    assert used.gross == 2
    assert used.connection
    assigned.gross = 5
    assert written(used) == written(Price(1)) != written(assigned)
    assert not changed_part([used] * count, [Price(1)] * count)
    assert not changed_part([assigned] * count, [Price(1)] * count)


def test_the_constructor_of_a_dataclass_does_not_run_inside_a_model() -> None:
    _, decode = json_functions(Offer)
    assert decode(b'{"prices":[{"net":-1}]}').prices[0].net == -1
    assert build(Offer, {"prices": [{"net": -1}]}).prices[0].net == build(Price, {"net": -1}).net == -1
