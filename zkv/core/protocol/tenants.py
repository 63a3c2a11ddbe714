"""The messages about tenants."""

from typing import Annotated, NamedTuple

from msgspec import Meta

from zkv.core.formats import apps
from zkv.core.protocol.messages import StatsRequest


class TenantUseRequest(StatsRequest, tag=254, frozen=True, gc=False):
    """Client to node: request the metric `shards`, a list of `ShardUse`, for the app's keys in [start, end).

    If the node has stopped before `end`, the metric `next` has the `start` of a further request.
    """

    app: Annotated[str, Meta(pattern=rf"^{apps.NAME_PATTERN}\Z")]
    start: bytes
    end: bytes


class ShardUse(NamedTuple):
    """What a leader estimates for the keys [start, end), by the IDs of tenants. All keys are in hexadecimal."""

    start: str
    end: str
    sizes: dict[str, int]  # in bytes
    rates: dict[str, int]  # rows that are read or written in a second
