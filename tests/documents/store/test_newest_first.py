"""What the first page of a list reads, if one index has its order and another one has its conditions."""

import random
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.documents.store.layout import limits

pytestmark = pytest.mark.slow
BOARD = {"project": 1, "state": 1, "priority": 1, "at": -1}
LARGE, SMALL = 1, 0  # projects


@pytest.fixture(scope="module")
def shop() -> Shop:
    shop, rng = Shop(), random.Random(1)
    keys = BOARD, {"project": 1, "at": -1}, {"project": 1, "number": -1}
    shop.run(shop.client.create_indexes(USERS, [{"key": key} for key in keys]))
    states = rng.choices(["todo", "doing", "review", "done"], [25, 10, 2, 63], k=10_000)
    states[-196::4] = ["new"] * 49  # the order finds these quickly, but never a fiftieth
    shop.insert(
        *[
            {"project": LARGE if at % 100 else SMALL, "state": state, "priority": at % 5, "at": at, "number": at}
            for at, state in enumerate(states)
        ]
    )
    return shop


def cost(shop: Shop, project: int, state: Any, order: str, **more: Any) -> float:
    query = {"filter": {"project": project, "state": state}, "sort": {order: -1}, "limit": 50, **more}
    counts = shop.run(shop.client.explain(USERS, {"find": "users", **query}, executes=True))["executionStats"]
    return counts["totalDocsExamined"] + counts["totalKeysExamined"] / limits.ENTRIES_PER_DOCUMENT


@pytest.mark.parametrize("order", ["at", "number"])
@pytest.mark.parametrize("earlier", [None, (SMALL, "todo"), (LARGE, "todo")])
@pytest.mark.parametrize("states", [["todo", "doing"], ["todo", "none"], ["review", "none"], ["new", "none"]])
def test_a_list_costs_about_as_much_as_with_the_best_hint(shop: Shop, states: Any, earlier: Any, order: str) -> None:
    shop.client, state = shop.new_client(), {"$in": states}
    least = min(cost(shop, LARGE, state, order, hint=key) for key in (BOARD, {"project": 1, order: -1}))
    if earlier:
        cost(shop, earlier[0], {"$in": [earlier[1], "none"]}, order)
    costs = [cost(shop, LARGE, state, order) for _ in range(3)]
    assert costs[0] < (1_500 if earlier else 2 * least + 50)  # the winner for other values is tried first
    assert costs[-1] < 1.6 * least
