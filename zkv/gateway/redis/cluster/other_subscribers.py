"""The subscribers of the other gateways, as their reports count them."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from zkv.budget import Charge
from zkv.gateway.redis.commands.registry import Message
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.patterns import Glob, compile_glob

Subscription = tuple[str, bytes]  # kind and name
_NAME_BYTES: Final = 200


class Report(NamedTuple):
    """Tells other gateways how many subscribers some names have at the sender. Without counts, it is a heartbeat.

    `number` rises with each report. `is_first` says that the sender has just joined, has no subscribers, and asks for
    all counts.
    """

    sender: str
    number: int
    is_first: bool
    counts: list[tuple[str, bytes, int]]


@dataclass(slots=True)
class _Gateway:
    number: int = 0
    heard_s: float = 0.0
    counts: dict[Subscription, int] = field(default_factory=dict)
    patterns: dict[bytes, Glob] = field(default_factory=dict)
    charge: Charge = field(default_factory=Charge)


class OtherSubscribers:
    """The numbers of subscribers at the other gateways, for the replies of PUBLISH and PUBSUB.

    A gateway that has sent no report for SUBSCRIBERS_KNOWN_S is not counted until its next report.
    """

    def __init__(self) -> None:
        self._gateways: dict[str, _Gateway] = {}

    def add(self, report: Report, now_s: float) -> None:
        """Store the counts of a report, unless it or a later one of its sender has arrived before.

        A report with `is_first` discards the sender's earlier counts.
        """
        self._forget_ended(now_s)
        gateway = self._gateways.setdefault(report.sender, _Gateway())
        if report.number <= gateway.number:
            return
        if report.is_first:
            gateway = self._gateways[report.sender] = _Gateway()
        gateway.number, gateway.heard_s = report.number, now_s
        for kind, name, count in report.counts:
            _set_count(gateway, kind, name, count)

    def _forget_ended(self, now_s: float) -> None:
        oldest_s = now_s - 2 * limits.GATEWAY_TTL_S  # by then, a gateway has disconnected its subscribers
        self._gateways = {name: one for name, one in self._gateways.items() if one.heard_s > oldest_s}

    def size(self, now_s: float) -> int:
        """Return the estimated bytes of the subscriptions of the other gateways that have reported recently."""
        return sum([one.charge.size for one in self._running(now_s)])

    def _running(self, now_s: float) -> Iterator[_Gateway]:
        if self._gateways:
            self._forget_ended(now_s)
        return (one for one in self._gateways.values() if now_s - one.heard_s < limits.SUBSCRIBERS_KNOWN_S)

    def subscribers(self, kind: str, name: bytes, now_s: float) -> int:
        """Return how many subscribers of this kind a channel or pattern has at the other gateways."""
        return sum([one.counts.get((kind, name), 0) for one in self._running(now_s)])

    def names(self, kind: str, now_s: float) -> list[bytes]:
        """Return the channels or patterns of this kind with subscribers at other gateways, once for each gateway."""
        return [name for one in self._running(now_s) for its_kind, name in one.counts if its_kind == kind]

    def count(self, message: Message, now_s: float) -> int:
        """Return how many subscribers at the other gateways get a message, including those of matching patterns."""
        if message.is_sharded:
            return self.subscribers("ssubscribe", message.channel, now_s)
        by_patterns = [
            one.counts["psubscribe", name]
            for one in self._running(now_s)
            for name, glob in one.patterns.items()
            if glob.fullmatch(message.channel)
        ]
        return self.subscribers("subscribe", message.channel, now_s) + sum(by_patterns)


def subscription_bytes(kind: str, name: bytes) -> int:
    """Estimate the memory that a subscription takes at each other gateway. A compiled pattern takes more."""
    return (len(name) + _NAME_BYTES) * (4 if kind == "psubscribe" else 1)


def _set_count(gateway: _Gateway, kind: str, name: bytes, count: int) -> None:
    step = bool(count) - ((kind, name) in gateway.counts)
    gateway.charge.set(gateway.charge.size + step * subscription_bytes(kind, name))
    if count:
        gateway.counts[kind, name] = count
    else:
        gateway.counts.pop((kind, name), None)
    if kind == "psubscribe" and not count:
        gateway.patterns.pop(name, None)
    elif kind == "psubscribe" and name not in gateway.patterns:
        gateway.patterns[name] = compile_glob(name)
