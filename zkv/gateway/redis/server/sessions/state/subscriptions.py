"""The channels and patterns to which one connection listens."""

from collections.abc import Callable, Iterable

from zkv.gateway.redis.cluster.other_subscribers import subscription_bytes
from zkv.gateway.redis.cluster.pubsub import KINDS, Channels
from zkv.gateway.redis.protocol.replies import Push
from zkv.gateway.redis.server.sessions.state.held_bytes import ITEM_BYTES, HeldBytes


class Subscriptions:
    """The subscriptions of one connection. A kind is the name of the command that subscribes; see KINDS.

    Invariants:
    - `channels` calls `receive` for exactly the subscriptions in `names`
    - `total` is their number, and `size` the sum of their `subscription_bytes`

    `channels` are those of the gateway, or of its Sentinel. `names` has the subscribed names by kind, oldest first.
    Their memory counts in the connection's budget through `hold`; see Wire.
    """

    def __init__(self, channels: Channels, receive: Callable[[Push], None], hold: Callable[[int], bool]) -> None:
        self.channels = channels
        self.names: dict[str, dict[bytes, None]] = {kind: {} for kind in KINDS}
        self.total = self.size = 0
        self._receive = receive
        self._bytes = HeldBytes("subscriptions", hold)

    def reserve(self, names: Iterable[bytes]) -> None:
        """Count the memory of new subscriptions. `add` or `cancel` follows. Raises RedisError."""
        self._bytes.add(_size_of(names))

    def cancel(self, names: Iterable[bytes]) -> None:
        """Release the memory of subscriptions that have ended, or that were reserved and have failed."""
        self._bytes.add(-_size_of(names))

    def add(self, kind: str, name: bytes) -> None:
        """Subscribe to a channel or pattern; a repetition changes nothing. A new name needs `reserve` first."""
        if name not in self.names[kind]:
            self.total += 1
            self.size += subscription_bytes(kind, name)
        self.names[kind][name] = None
        self.channels.subscribe(kind, name, self._receive)

    def remove(self, kind: str, name: bytes) -> None:
        """End a subscription, if there is one."""
        if name in self.names[kind]:
            del self.names[kind][name]
            self.total -= 1
            self.size -= subscription_bytes(kind, name)
            self.cancel([name])
            self.channels.unsubscribe(kind, name, self._receive)

    def clear(self) -> None:
        """End all subscriptions."""
        for kind, names in self.names.items():
            for name in names:
                self.channels.unsubscribe(kind, name, self._receive)
            names.clear()
        self.total = self.size = 0
        self._bytes.release()

    def count(self, kind: str) -> int:
        """Return the number of subscriptions for a confirmation. Shard channels are counted apart from the others."""
        sharded = len(self.names["ssubscribe"])
        return sharded if kind == "ssubscribe" else self.total - sharded


def _size_of(names: Iterable[bytes]) -> int:
    return sum([len(name) + 2 * ITEM_BYTES for name in names])  # the session has each, and so have the channels
