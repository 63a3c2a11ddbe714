"""Values and random conditions for queries that can use an index."""

import random
from typing import Any

from bson import Int64

VALUES: list[Any] = [
    None,
    0,
    1,
    1.5,
    Int64(2),
    "a",
    "ab",
    "b",
    True,
    [],
    [1, 5],
    [2],
    ["a", 7],
    {"c": 1},
    {"c": [1, 3]},
    [{"c": 1, "d": 5}, {"c": 5, "d": 1}],
    "z" * 2_500,
]
PLAIN = [value for value in VALUES if not isinstance(value, list | dict)]
SHORT = PLAIN[:-1]


def random_condition(source: random.Random) -> Any:
    value = source.choice(VALUES)
    operators = ["$gt", "$gte", "$lt", "$lte", "$eq", "$ne"]
    match source.randrange(6):
        case 0 | 1:
            return value
        case 2:
            return {"$in": source.sample(VALUES, 3)}
        case 3:
            return {source.choice(operators): value, source.choice(operators): source.choice(VALUES)}
        case 4:
            return {"$exists": source.random() < 0.5}
    return {source.choice(operators): value}
