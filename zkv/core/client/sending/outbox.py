"""The messages of one turn. All request groups for one node share a RequestFrame as far as its size allows."""

from typing import Final

from msgspec.structs import replace

from zkv import limits
from zkv.core.client.endpoints import RequestTarget
from zkv.core.client.seen_time import SeenTime
from zkv.core.message import Message
from zkv.core.protocol.frames import RequestFrame, TimedRequestFrame
from zkv.core.shard.request_groups import Group
from zkv.core.shard.roles import with_token

_FRAME_BYTES: Final = limits.FRAME_BYTES_MAX - 256 * 1024  # the rest is for the encoding


class Outbox:
    """Messages by receiver, in order. Request groups are collected until `take` puts them into frames."""

    def __init__(self, seen: SeenTime) -> None:
        self.epoch = 0  # of a standby, if the client is its follower
        self._seen = seen
        self._messages: list[tuple[str, Message]] = []
        self._groups: dict[RequestTarget, list[Group]] = {}
        self._sizes: dict[RequestTarget, int] = {}
        self._full: list[tuple[RequestTarget, list[Group]]] = []

    def add_message(self, address: str, message: Message) -> None:
        """Queue a message for `address` that travels alone, outside the frames of request groups."""
        self._messages.append((address, message))

    def add_group(self, target: RequestTarget, group: Group, size: int) -> None:
        """Add a request group of about `size` bytes to the target's last unsent frame, or begin a new one if needed."""
        groups = self._groups.get(target)
        if groups is None:
            groups = self._groups[target] = []
        filled = self._sizes.get(target, 0)
        if groups and (filled + size > _FRAME_BYTES or len(groups) == limits.FRAME_GROUPS_MAX):
            self._full.append((target, groups))
            groups = self._groups[target] = []
            filled = 0
        groups.append(group)
        self._sizes[target] = filled + size

    def end_frames(self) -> None:
        """Put all later request groups into new frames."""
        self._full += self._groups.items()
        self._groups, self._sizes = {}, {}

    def take(self, cluster: int, map_version: int) -> list[tuple[str, Message]]:
        """Remove and return (address, message) for all that is queued: single messages first, then frames.

        Each frame states the client's `cluster` and `map_version`.
        """
        messages, self._messages = self._messages, []
        for target, groups in [*self._full, *self._groups.items()]:
            if self.epoch:
                groups[:] = [replace(group, id=with_token(group.id, self.epoch)) for group in groups]
            fields, seen = (cluster, map_version, tuple(groups), target.forwarding), self._seen
            if seen.received:
                messages.append((target.address, TimedRequestFrame(*fields, seen.received, seen.read_time)))
            else:
                messages.append((target.address, RequestFrame(*fields)))
        self._full, self._groups, self._sizes = [], {}, {}
        return messages
