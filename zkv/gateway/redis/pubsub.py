"""Channels and their subscribers."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, Protocol

from zkv.gateway.redis import limits
from zkv.gateway.redis.commands.registry import Message
from zkv.gateway.redis.patterns import Glob
from zkv.gateway.redis.replies import Push, above_limit
from zkv.gateway.redis.turns import in_turns

Receive = Callable[[Push], None]

KINDS: Final = ("subscribe", "psubscribe", "ssubscribe")


class Channels:
    """The subscriptions of all connections of a gateway: by kind and name.

    `disconnect_subscribers` closes each connection that has a subscription.
    """

    def __init__(self) -> None:
        self._subscribers: dict[str, dict[bytes, dict[Receive, None]]] = {kind: {} for kind in KINDS}
        self._patterns: dict[bytes, Glob] = {}
        self._cost = 0  # of all patterns; see Glob.cost
        self.disconnect_subscribers: Callable[[], None] = lambda: None

    @property
    def has_subscribers(self) -> bool:
        """Whether there is any subscription."""
        return any(self._subscribers.values())

    def subscribe(self, kind: str, name: bytes, receive: Receive) -> None:
        """Add a subscriber. A name of `psubscribe` is a pattern, which `add_patterns` has got just before."""
        self._subscribers[kind].setdefault(name, {})[receive] = None

    def add_patterns(self, patterns: Mapping[bytes, Glob]) -> None:
        """Add all patterns, or raise RedisError: each message is tested against each pattern."""
        cost = self._cost + sum([glob.cost for name, glob in patterns.items() if name not in self._patterns])
        if cost > limits.GATEWAY_PATTERNS_MAX:
            raise above_limit("the set of subscriptions of the gateway", limits.GATEWAY_PATTERNS_MAX, "patterns")
        self._patterns |= patterns
        self._cost = cost

    def cost_of(self, pattern: bytes) -> int:
        """See Glob.cost. The pattern has a subscriber."""
        return self._patterns[pattern].cost

    def unsubscribe(self, kind: str, name: bytes, receive: Receive) -> None:
        """Remove a subscriber."""
        receivers = self._subscribers[kind].get(name, {})
        receivers.pop(receive, None)
        if not receivers:
            self._subscribers[kind].pop(name, None)
            if kind == "psubscribe":
                self._cost -= self._patterns.pop(name).cost

    def count(self, message: Message) -> int:
        """The number of subscribers that a message reaches."""
        return sum([len(receivers) for _, receivers in self._receivers(message)])

    def publish(self, message: Message) -> None:
        """Send a message to all subscribers."""
        for head, receivers in self._receivers(message):
            push = Push([*head, message.channel, message.text])
            for receive in [*receivers]:
                receive(push)

    def _receivers(self, message: Message) -> list[tuple[tuple[bytes, ...], dict[Receive, None]]]:
        """The first words of each form of the message, with the subscribers that get it."""
        channel, by_kind = message.channel, self._subscribers
        found: list[tuple[tuple[bytes, ...], dict[Receive, None]]] = []
        if message.is_sharded is not False and channel in by_kind["ssubscribe"]:
            found.append(((b"smessage",), by_kind["ssubscribe"][channel]))
        if message.is_sharded:
            return found
        if channel in by_kind["subscribe"]:
            found.append(((b"message",), by_kind["subscribe"][channel]))
        matching = [name for name, glob in self._patterns.items() if glob.fullmatch(channel)]
        return found + [((b"pmessage", name), by_kind["psubscribe"][name]) for name in matching]

    def names(self, kind: str) -> list[bytes]:
        """The channels with subscribers."""
        return [*self._subscribers[kind]]

    def subscribers(self, kind: str, name: bytes) -> int:
        """The number of subscribers of one name."""
        return len(self._subscribers[kind].get(name, ()))

    def patterns(self) -> int:
        """The number of patterns with subscribers."""
        return len(self._patterns)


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
        async for message in in_turns(messages):
            self._channels.publish(message)

    async def catch_up(self) -> None:
        """No message is on its way."""

    async def all_know_markers(self) -> bool:
        """There is no other gateway."""
        return True
