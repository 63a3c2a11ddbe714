"""The subscribers of this gateway's channels, and the interface of the relay that connects the gateways."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final, Protocol

from zkv.core.shares import overflow_left
from zkv.gateway.redis.cluster.events.channel_names import databases_of
from zkv.gateway.redis.cluster.other_subscribers import OtherSubscribers, Subscription, subscription_bytes
from zkv.gateway.redis.commands.registry import Message
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.patterns import Glob
from zkv.gateway.redis.protocol.replies import EventPush, Push, above_limit
from zkv.gateway.redis.protocol.time_slices import in_time_slices
from zkv.net import machine

Receive = Callable[[Push], None]

KINDS: Final = ("subscribe", "psubscribe", "ssubscribe")


class Channels:
    """The subscriptions of all connections of a gateway, by kind and name. It delivers messages to them.

    A kind is the name of the command that subscribes; see KINDS. `others` counts the subscribers at other gateways.

    Other parts of the gateway set these callbacks:
    - `disconnect_subscribers` closes each connection that has a subscription
    - `disconnect_from_events` closes each connection that can get the events of a database
    - `on_event_databases` is called when the result of `event_databases` can have changed
    - `on_change` is called when a count has changed; while it is set, the changed names are kept for the next report
    """

    def __init__(self) -> None:
        self._subscribers: dict[str, dict[bytes, dict[Receive, None]]] = {kind: {} for kind in KINDS}
        self._patterns: dict[bytes, Glob] = {}
        self._cost = 0  # of all patterns; see Glob.cost
        self.disconnect_subscribers: Callable[[], None] = lambda: None
        self.disconnect_from_events: Callable[[int], None] = lambda database: None
        self.on_event_databases: Callable[[], None] = lambda: None
        self._event_names = Counter[int]()  # by database: the names that have or expect subscribers
        self._bytes = 0  # the memory of all names that have or expect subscribers
        self.others = OtherSubscribers()
        self.on_change: Callable[[], None] | None = None
        self.changes = 0
        self._changed: dict[Subscription, None] = {}
        self._announced: set[Subscription] = set()  # the other gateways can have a count above 0 for these
        self._expected = Counter[Subscription]()

    @property
    def has_subscribers(self) -> bool:
        """Whether there is any subscription."""
        return any(self._subscribers.values())

    @property
    def has_counts(self) -> bool:
        """Whether this gateway has a subscriber, or one that `expecting` has announced."""
        return self.has_subscribers or bool(self._expected)

    def require_room(self, kind: str, names: Sequence[bytes], own: int) -> None:
        """Raise RedisError if these subscriptions exceed the limit of the cluster: each gateway keeps all of them.

        `own` is the size of the connection's present subscriptions.
        """
        size = sum([subscription_bytes(kind, name) for name in names if name not in self._subscribers[kind]])
        total = self._bytes + self.others.size(machine.monotonic_s())
        if size and size > overflow_left(own, total, limits.SUBSCRIPTIONS_BYTES_MAX):
            raise above_limit("the set of subscriptions of all gateways", limits.SUBSCRIPTIONS_BYTES_MAX)

    @contextmanager
    def expecting(self, kind: str, names: Sequence[bytes]) -> Iterator[None]:
        """Count subscribers in reports before they exist. The `with` block must call `subscribe`, or raise an error."""
        expected = [(kind, name) for name in names]
        self._expected.update(expected)
        self.report_again(expected)
        self._count_names(kind, names, 1)
        has_failed = True
        try:
            yield
            has_failed = False
        finally:
            self._count_names(kind, names, -1)
            self._expected.subtract(expected)
            for one in expected:
                if not self._expected[one]:
                    del self._expected[one]
            if has_failed:
                self.report_again(expected)

    def _count_names(self, kind: str, names: Sequence[bytes], step: int) -> None:
        self._bytes += step * sum([subscription_bytes(kind, name) for name in names])
        databases = [database for name in names for database in databases_of(kind, name)]
        for database in databases:
            self._event_names[database] += step
        if databases:
            self.on_event_databases()

    def event_databases(self) -> list[int]:
        """The databases whose events a present or expected subscriber can get."""
        return [database for database, count in self._event_names.items() if count]

    def publish_event(self, message: Message, database: int, key: bytes) -> None:
        """Offer the message of a keyspace event to the subscribers at this gateway."""
        for start, receivers in self._receivers(message):
            push = EventPush([*start, message.channel, message.text])
            push.database, push.key = database, key
            for receive in [*receivers]:
                receive(push)

    def report_again(self, changed: Iterable[Subscription]) -> None:
        """Include these names in the next report. If `on_change` is not set, do nothing.

        If a name has no present or expected subscribers, and no other gateway can have a count above 0, it is left out.
        """
        if self.on_change is None:
            return
        for one in changed:
            if one in self._announced or self._reported_count(*one):
                self._changed[one] = None
            else:
                self._changed.pop(one, None)
        self.changes += 1
        self.on_change()

    def report_all_again(self) -> None:
        """Include all names in the next report."""
        self.report_again([*self._expected, *[(kind, name) for kind in KINDS for name in self._subscribers[kind]]])

    def take_changed(self) -> list[Subscription]:
        """Return the names whose counts the next report must have, and forget them."""
        changed, self._changed = [*self._changed], {}
        return changed

    def announce(self, changed: Iterable[Subscription]) -> list[tuple[str, bytes, int]]:
        """Return (kind, name, count) for a report of these names, and remember those with subscribers."""
        counts = [(kind, name, self._reported_count(kind, name)) for kind, name in changed]
        self._announced.update([(kind, name) for kind, name, count in counts if count])
        return counts

    def end_report(self, changed: Iterable[Subscription]) -> None:
        """Note that the report of these names has succeeded, and forget those that have no subscribers any more."""
        self._announced -= {one for one in changed if one not in self._changed and not self._reported_count(*one)}

    def _reported_count(self, kind: str, name: bytes) -> int:
        """The present and the expected subscribers of one name at this gateway."""
        return len(self._subscribers[kind].get(name, ())) + self._expected[kind, name]

    def subscribe(self, kind: str, name: bytes, receive: Receive) -> None:
        """Add a subscriber. The pattern of a `psubscribe` must have been given to `add_patterns` just before."""
        if name not in self._subscribers[kind]:
            self._count_names(kind, [name], 1)
        self._subscribers[kind].setdefault(name, {})[receive] = None

    def add_patterns(self, patterns: Mapping[bytes, Glob]) -> None:
        """Add the patterns. If the total cost would exceed GATEWAY_PATTERNS_MAX, add none and raise RedisError.

        The limit exists because each message is tested against each pattern.
        """
        cost = self._cost + sum([glob.cost for name, glob in patterns.items() if name not in self._patterns])
        if cost > limits.GATEWAY_PATTERNS_MAX:
            raise above_limit("the set of subscriptions of the gateway", limits.GATEWAY_PATTERNS_MAX, "patterns")
        self._patterns |= patterns
        self._cost = cost

    def cost_of(self, pattern: bytes) -> int:
        """Return the cost of a pattern that has a subscriber; see Glob.cost."""
        return self._patterns[pattern].cost

    def unsubscribe(self, kind: str, name: bytes, receive: Receive) -> None:
        """Remove a subscriber, and mark the name for the next report. A name without subscribers is forgotten."""
        receivers = self._subscribers[kind].get(name, {})
        receivers.pop(receive, None)
        self.report_again([(kind, name)])
        if not receivers and self._subscribers[kind].pop(name, None) is not None:
            self._count_names(kind, [name], -1)
            if kind == "psubscribe":
                self._cost -= self._patterns.pop(name).cost

    def count(self, message: Message) -> int:
        """The number of subscribers that a message reaches, at all gateways."""
        here = sum([len(receivers) for _, receivers in self._receivers(message)])
        return here + self.others.count(message, machine.monotonic_s())

    def publish(self, message: Message) -> None:
        """Send a message to this gateway's subscribers of its channel and of matching patterns."""
        for start, receivers in self._receivers(message):
            push = Push([*start, message.channel, message.text])
            for receive in [*receivers]:
                receive(push)

    def _receivers(self, message: Message) -> list[tuple[tuple[bytes, ...], dict[Receive, None]]]:
        """The first words of each form of the message, with the subscribers that get it."""
        channel, by_kind = message.channel, self._subscribers
        found: list[tuple[tuple[bytes, ...], dict[Receive, None]]] = []
        if message.is_sharded and channel in by_kind["ssubscribe"]:
            found.append(((b"smessage",), by_kind["ssubscribe"][channel]))
        if message.is_sharded:
            return found
        if channel in by_kind["subscribe"]:
            found.append(((b"message",), by_kind["subscribe"][channel]))
        matching = [name for name, glob in self._patterns.items() if glob.fullmatch(channel)]
        return found + [((b"pmessage", name), by_kind["psubscribe"][name]) for name in matching]

    def names(self, kind: str, *, everywhere: bool) -> list[bytes]:
        """The channels or patterns with subscribers. `everywhere`: also those at other gateways."""
        others = self.others.names(kind, machine.monotonic_s()) if everywhere else ()
        return [*dict.fromkeys([*self._subscribers[kind], *others])]

    def subscribers(self, kind: str, name: bytes, *, everywhere: bool) -> int:
        """Return the number of subscribers of one name at this gateway, or with `everywhere` at all gateways."""
        others = self.others.subscribers(kind, name, machine.monotonic_s()) if everywhere else 0
        return len(self._subscribers[kind].get(name, ())) + others


class Relay(Protocol):
    """Brings messages to the subscribers of all gateways. The methods raise ZkvError."""

    async def publish(self, messages: Sequence[Message]) -> None:
        """Send messages to all gateways. Returns when each subscriber is certain to get them or be disconnected."""

    async def catch_up(self) -> None:
        """Return when this gateway has delivered all earlier messages, and gets all later ones."""

    async def report(self) -> None:
        """Return when the other gateways can know all changes of the subscriptions."""


class LocalRelay:
    """The relay of a server without a cluster; see Relay."""

    def __init__(self, channels: Channels) -> None:
        self._channels = channels

    async def publish(self, messages: Sequence[Message]) -> None:
        """Deliver the messages."""
        async for message in in_time_slices(messages):
            self._channels.publish(message)

    async def catch_up(self) -> None:
        """Do nothing: each message is delivered when it is published."""

    async def report(self) -> None:
        """Do nothing: there is no other gateway."""
