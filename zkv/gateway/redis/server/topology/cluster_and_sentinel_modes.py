"""What a connection may do in each mode. Each gateway can serve each key, so modes only direct the clients."""

from collections.abc import Callable, Mapping, Sequence
from hashlib import sha1
from typing import Final, NamedTuple

from zkv.gateway.redis.cluster.pubsub import Channels, LocalRelay
from zkv.gateway.redis.commands.registry import Command, Message
from zkv.gateway.redis.model.rows import SLOTS, slot_of
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import RedisError

_OF_SENTINELS: Final = frozenset(
    ("acl", "auth", "client", "command", "hello", "info", "ping", "quit", "reset", "role", "sentinel")
) | {"subscribe", "unsubscribe", "psubscribe", "punsubscribe"}


class Address(NamedTuple):
    """Where clients reach a gateway."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"

    @classmethod
    def parse(cls, text: str) -> "Address":
        """Parse `host:port`."""
        host, _, port = text.rpartition(":")
        return cls(host, int(port))

    @property
    def node_id(self) -> str:
        """The id of this node for Redis clients: the SHA-1 of `host:port` in 40 hexadecimal digits."""
        return sha1(str(self).encode(), usedforsecurity=False).hexdigest()


# The members, in the same order at all gateways, each with the address at which it serves data.
Membership = Mapping[Address, Address]


class Mode:
    """The mode of a single server, and the base of the other modes.

    With `writes_by_shard`, the SETs of a pipeline keep their order only within each hash slot.
    """

    name = "standalone"
    redirects = False
    slots = range(SLOTS)  # KEYS and SCAN list only these slots; clients of a cluster join the lists of all nodes
    writes_by_shard = False

    def admit(self, command: Command, arguments: Sequence[bytes]) -> None:
        """Raise RedisError if the client must send the command to another address."""

    def serves(self, key: bytes) -> bool:
        """Whether a command on this key is executed here."""
        return True

    def owns(self, key: bytes) -> bool:
        """Whether the key is in `slots`."""
        return len(self.slots) == SLOTS or slot_of(key) in self.slots

    def share(self, count: int) -> int:
        """Return the part of a database's keys that DBSIZE reports here. Clients of a cluster add up the parts."""
        return count


STANDALONE: Final = Mode()


class ByShardMode(Mode):
    """A single server whose clients need no order between the SETs of different hash slots."""

    writes_by_shard = True


class ClusterMode(Mode):
    """A node of a Redis Cluster, in which all members have equal ranges of slots.

    It redirects clients with MOVED, so that they learn of a new member. Two gateways with different lists of members
    could send a client in a circle. So it serves all keys soon after a change, and while its list may be old
    (`is_current`).
    """

    name = "cluster"
    redirects = True
    writes_by_shard = True

    def __init__(self, address: Address, is_current: Callable[[], bool], now_s: Callable[[], float]) -> None:
        self.address = address
        self.members = [address]
        self.epoch = 1
        self._is_current = is_current
        self._now_s = now_s
        self._changed_s = now_s()

    def set_membership(self, membership: Membership) -> None:
        """If the list of members has changed, divide the slots equally among the new members and raise `epoch`."""
        if [*membership] != self.members:
            self.members, self._changed_s = [*membership], self._now_s()
            self.epoch += 1
            self.slots = self.slots_of(self.address)

    def slots_of(self, member: Address) -> range:
        """Return the hash slots of a member: an equal share of all, by its place in the list of members."""
        place, count = self.members.index(member), len(self.members)
        return range(-(-place * SLOTS // count), -(-(place + 1) * SLOTS // count))

    def admit(self, command: Command, arguments: Sequence[bytes]) -> None:
        """Raise MOVED if another member serves the command's first key. Its other keys can have any slot."""
        keys = command.keys(arguments)
        if keys and not self.serves(keys[0]):
            slot = slot_of(keys[0])
            raise RedisError(f"MOVED {slot} {self.members[slot * len(self.members) // SLOTS]}")

    def serves(self, key: bytes) -> bool:
        """Whether the key is executed here: this node owns it, the slots have just changed, or the list may be old."""
        return self.owns(key) or self._now_s() - self._changed_s < limits.SLOTS_SETTLE_S or not self._is_current()

    def share(self, count: int) -> int:
        """Return this member's equal part of `count` keys for DBSIZE, because keys are not counted by slot."""
        part, rest = divmod(count, len(self.members))
        return part + (self.members.index(self.address) < rest)


class SentinelMode(Mode):
    """A Sentinel that names its own gateway as the master, and the others as replicas. It needs no election.

    It has channels of its own, so that no client can publish a false master. `names` has the names of the master.
    """

    name = "sentinel"
    redirects = True

    def __init__(self, address: Address, master: Address, names: Sequence[str], is_current: Callable[[], bool]) -> None:
        self.address = address
        self.master = master
        self.names = names
        self.is_current = is_current
        self.others: Membership = {}
        self.channels = Channels()
        self.relay = LocalRelay(self.channels)

    def set_membership(self, membership: Membership) -> None:
        """Update the other Sentinels, and publish a switch for each master that has gone: some clients need that."""
        others = {sentinel: master for sentinel, master in membership.items() if master != self.master}
        gone = [master for master in dict.fromkeys(self.others.values()) if master not in others.values()]
        self.others = others
        for old in gone:
            self._switch(old, self.master)

    def hand_over(self) -> None:
        """Publish a switch to another master, if there is one, before this gateway closes its connections.

        The other Sentinels would publish it only later, while the clients are connecting again. ioredis gives up for
        good if it gets the first message of a switch at that moment.
        """
        if self.others:
            self._switch(self.master, next(iter(self.others.values())))

    def _switch(self, old: Address, new: Address) -> None:
        for name in self.names:
            text = f"{name} {old.host} {old.port} {new.host} {new.port}"
            self.channels.publish(Message(b"+switch-master", text.encode()))

    def admit(self, command: Command, arguments: Sequence[bytes]) -> None:
        """Raise RedisError, with the address of the master, unless a Sentinel has this command."""
        if (name := command.name.partition("|")[0]) not in _OF_SENTINELS:
            raise RedisError(f"ERR unknown command '{name}': this is a Sentinel; its master is at {self.master}")

    def serves(self, key: bytes) -> bool:
        """Return False: a Sentinel executes no command on a key."""
        return False
