"""Orders the documents that are equal in the sort of a query, so that each plan and a copy agree on them (rule 118).

An index has equal entries in the order of their `_id`s, which a plan reverses if it reads backwards. A sort in memory
follows the first plan that has the query's order, and otherwise puts the least `_id` first.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import repeat
from operator import attrgetter
from typing import Any, Final

from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.plan import Plan

_FLIPPED: Final = bytes(range(255, -1, -1))


def direction_of(plans: Sequence[Plan]) -> int:
    """Return the direction of the `_id`s for a sort in memory, given all candidate plans of its query."""
    return next((-1 if plan.reverse else 1 for plan in plans if plan.is_sorted), 1)


def all_agree(plans: Sequence[Plan], with_ids: Sequence[Plan]) -> bool:
    """Whether each sorted plan orders its ties so. `with_ids` has the plans for a sort that demands that order."""
    return _orders(plans) <= _orders(with_ids)


def with_ties(keys: Iterable[Any], page: Sequence[Stored], direction: int) -> Iterator[tuple[Any, bytes]]:
    """Extend the sort keys of a page by the `_id`s of its documents."""
    ids = map(attrgetter("encoded_id"), page)
    return zip(keys, ids if direction == 1 else map(bytes.translate, ids, repeat(_FLIPPED)), strict=True)


def _orders(plans: Sequence[Plan]) -> set[tuple[object, ...]]:
    return {(one.reverse, *[index.number for index in one.indexes]) for one in plans if one.is_sorted}
