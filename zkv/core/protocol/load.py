"""The messages by which a node learns who its clients are, and reports their load."""

from typing import Annotated

from msgspec import Meta

from zkv.core.load.owner import NAME_CHARACTERS_MAX
from zkv.core.message import Message
from zkv.core.protocol.messages import StatsRequest


class Introduction(Message, tag=215, frozen=True, gc=False):
    """Client to node, on each connection: the fields of its `Owner` that only the client knows. There is no reply."""

    client: Annotated[bytes, Meta(min_length=16, max_length=16)]
    program: Annotated[str, Meta(max_length=NAME_CHARACTERS_MAX)]
    is_gateway: bool


class LoadRequest(StatsRequest, tag=216, frozen=True, gc=False):
    """Client to node: request only the metric `load`, a list of `Load`."""
