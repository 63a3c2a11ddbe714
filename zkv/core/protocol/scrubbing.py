"""The settings of the scrub, in which each node reads its rows to find damage."""

from typing import Annotated

from msgspec import Meta

from zkv.core.message import Message

Amount = Annotated[int, Meta(ge=0)]


class ScrubSettings(Message, tag=176, frozen=True, gc=False):
    """Coordinator to node, with each HeartbeatAck once an operator has changed the settings.

    A node reads `bytes_per_s`, or nothing for 0. `every_s` is the least time between the starts of two scrubs.
    """

    bytes_per_s: Amount = 1024 * 1024
    every_s: Amount = 24 * 3_600
