"""Channels and their subscribers."""

from collections.abc import Callable, Sequence
from re import Pattern
from typing import Final, Protocol

from zkv.gateway.redis.commands.registry import Message
from zkv.gateway.redis.patterns import compile_glob
from zkv.gateway.redis.replies import Push

Receive = Callable[[Push], None]

KINDS: Final = ("subscribe", "psubscribe", "ssubscribe")


class Channels:
    """The subscriptions of all connections of a gateway: by kind and name.

    `disconnect_subscribers` closes each connection that has a subscription.
    """

    def __init__(self) -> None:
        self._subscribers: dict[str, dict[bytes, dict[Receive, None]]] = {kind: {} for kind in KINDS}
        self._patterns: dict[bytes, Pattern[bytes]] = {}
        self.disconnect_subscribers: Callable[[], None] = lambda: None

    @property
    def has_subscribers(self) -> bool:
        """Whether there is any subscription."""
        return any(self._subscribers.values())

    def subscribe(self, kind: str, name: bytes, receive: Receive) -> None:
        """Add a subscriber. A name of `psubscribe` is a pattern."""
        self._subscribers[kind].setdefault(name, {})[receive] = None
        if kind == "psubscribe":
            self._patterns[name] = compile_glob(name)

    def unsubscribe(self, kind: str, name: bytes, receive: Receive) -> None:
        """Remove a subscriber."""
        receivers = self._subscribers[kind].get(name, {})
        receivers.pop(receive, None)
        if not receivers:
            self._subscribers[kind].pop(name, None)
            if kind == "psubscribe":
                self._patterns.pop(name, None)

    def count(self, channel: bytes) -> int:
        """The number of subscribers that a message for this channel reaches."""
        direct = len(self._subscribers["subscribe"].get(channel, ())) + len(
            self._subscribers["ssubscribe"].get(channel, ())
        )
        return direct + sum([len(self._subscribers["psubscribe"][pattern]) for pattern in self._matching(channel)])

    def publish(self, channel: bytes, text: bytes) -> None:
        """Send a message to all subscribers."""
        for kind, word in (("subscribe", b"message"), ("ssubscribe", b"smessage")):
            for receive in [*self._subscribers[kind].get(channel, ())]:
                receive(Push([word, channel, text]))
        for pattern in self._matching(channel):
            for receive in [*self._subscribers["psubscribe"][pattern]]:
                receive(Push([b"pmessage", pattern, channel, text]))

    def names(self, kind: str, pattern: bytes) -> Sequence[bytes]:
        """The channels with subscribers that match a pattern."""
        wanted = compile_glob(pattern)
        return [name for name in self._subscribers[kind] if wanted.fullmatch(name)]

    def subscribers(self, kind: str, name: bytes) -> int:
        """The number of subscribers of one name."""
        return len(self._subscribers[kind].get(name, ()))

    def patterns(self) -> int:
        """The number of patterns with subscribers."""
        return len(self._patterns)

    def _matching(self, channel: bytes) -> list[bytes]:
        return [name for name, pattern in self._patterns.items() if pattern.fullmatch(channel)]


class Relay(Protocol):
    """Brings messages to the subscribers of all gateways. The methods raise ZkvError."""

    async def publish(self, messages: Sequence[Message]) -> None:
        """Return when it is certain that each subscriber gets the messages or is disconnected."""

    async def catch_up(self) -> None:
        """Return when this gateway has delivered all earlier messages, and gets all later ones."""

    async def all_know_markers(self) -> bool:
        """Whether all gateways can read the markers of watched keys. Those of release 0.2.0 cannot."""


class LocalRelay:
    """The relay of a server without a cluster; see Relay."""

    def __init__(self, channels: Channels) -> None:
        self._channels = channels

    async def publish(self, messages: Sequence[Message]) -> None:
        """Deliver the messages."""
        for message in messages:
            self._channels.publish(*message)

    async def catch_up(self) -> None:
        """No message is on its way."""

    async def all_know_markers(self) -> bool:
        """There is no other gateway."""
        return True
