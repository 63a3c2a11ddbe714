"""Whole values in memory, as the step between RDB and the paged collections of zkv. They can be compared with `==`."""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec

from zkv.documents.meter import each, ordered
from zkv.gateway.redis.model.collections import Collection, HashValue, StreamValue, new
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.model.pages import item_bytes
from zkv.gateway.redis.model.pending_entries import by_consumer
from zkv.gateway.redis.model.stream_consumers import Consumers, groups_of
from zkv.gateway.redis.model.tree_writes import PagedList
from zkv.gateway.redis.protocol import limits

_FEW_ITEMS: Final = 512  # more never fit into one page


class Items(NamedTuple):
    """A whole collection in memory.

    `lists` has the items of its paged lists in order. The indexes of expiry times and of consumers are left out,
    because they follow from the other lists. All consumers of a stream are in `extra`.
    """

    kind: type[Collection]
    lists: list[list[Any]]
    extra: Any = None


Content = bytes | Items


def items_of(value: Collection) -> Items:
    """Read the items of a collection, without its indexes and expired hash fields. Can raise Missing."""
    if isinstance(value, HashValue):
        return Items(HashValue, [value.live(_all_items(value.lists[0]))])
    lists: list[list[Any]] = [*together(_all_items, value.lists[:2])]
    if not isinstance(value, StreamValue):
        return Items(type(value), lists)
    extra = msgspec.msgpack.decode(msgspec.msgpack.encode(value.extra))  # a copy without tuples
    for name in groups_of(value):
        extra["groups"][name][2:] = [Consumers(value, name).all()]
    return Items(StreamValue, lists, extra)


def _all_items(items: PagedList[Any]) -> list[Any]:
    if len(items.root.numbers) == len(items.leaves) == items.root.level == 1:  # for speed: the only leaf is at hand
        leaf = items.leaves.get(items.root.numbers[0])
        if leaf is not None:
            return [*leaf.items]
    return [*items]


def has_field_ttls(content: object) -> bool:
    """Whether the content is a hash in which a field has a TTL."""
    return isinstance(content, Items) and content.kind is HashValue and 3 in map(len, content.lists[0])


def without_expired(items: Items, at_ms: int) -> Items | None:
    """Return the value without the fields that have expired at this time, or None if no field is left."""
    if not has_field_ttls(items):
        return items
    live = [one for one in each(items.lists[0]) if len(one) == 2 or one[2] > at_ms]
    return Items(HashValue, [live]) if live else None


def stored_lists(items: Items) -> Sequence[list[Any]]:
    """Return the items of all paged lists, including the indexes."""
    if has_field_ttls(items):
        return [*items.lists, ordered([(one[2], one[0]) for one in each(items.lists[0]) if len(one) > 2])]
    if items.kind is not StreamValue:
        return items.lists
    is_indexed = len(items.lists[1]) >= limits.INDEXED_PENDING_MIN
    return [*items.lists, by_consumer(items.lists[1]) if is_indexed else []]


def collection_of(items: Items) -> Collection:
    """Build a new paged collection from `items`, sharing no list with them."""
    value: Collection = new(items.kind)
    for part, some in enumerate(stored_lists(items)):
        target = value.paged_list(part)
        if some and len(some) <= _FEW_ITEMS and item_bytes(some) <= limits.PAGE_BYTES:
            target.begin_with([*some])
        else:
            target.extend(some)
    value.extra, value.has_new_extra = items.extra, True
    return value
