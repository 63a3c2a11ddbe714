"""Opens change streams, and reads their events."""

from collections.abc import Mapping, Sequence
from typing import Any

import bson

from tests.documents.store.shop import Shop
from zkv.documents.store.change_streams.stream import ChangeStream


def watch(
    shop: Shop, *stages: Mapping[str, Any], collection: str = "users", database: str = "shop", **options: Any
) -> ChangeStream:
    """Begin a change stream with another client, as after a change of the gateway."""
    pipeline: Sequence[Mapping[str, Any]] = [{"$changeStream": options}, *stages]
    return shop.run(shop.new_client().watch(database, collection, pipeline))


def events(shop: Shop, stream: ChangeStream, count: int = 100) -> list[dict[str, Any]]:
    """The next events, without the fields that name a time."""
    found = [bson.decode(one) for one in shop.run(stream.next_batch(count, wait_ms=100))]
    return [{name: value for name, value in one.items() if not name.endswith("Time")} for one in found]


def all_events(shop: Shop, stream: ChangeStream) -> list[dict[str, Any]]:
    """All events that there are. Shards reply in any order."""
    found: list[dict[str, Any]] = []
    while some := events(shop, stream):
        found += some
    return found


def kinds(found: Sequence[Mapping[str, Any]]) -> list[tuple[str, Any]]:
    """The types of events and the documents that they are about."""
    return [(one["operationType"], one.get("documentKey", {}).get("_id")) for one in found]
