"""Short forms of what a collection contains, or a query finds."""

from collections.abc import Iterable
from typing import Any


def stored(collection: Any) -> list[dict]:
    return collection.raw.find().sort("_id").to_list()


def ids(models: Iterable[Any]) -> list:
    return [model.id for model in models]
