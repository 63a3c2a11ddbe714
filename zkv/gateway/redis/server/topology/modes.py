"""What a connection may do in each mode. Each gateway can serve each key, so modes only direct the clients."""

from collections.abc import Mapping, Sequence
from hashlib import sha1
from typing import Final, NamedTuple

from zkv.gateway.redis.commands.registry import Command
from zkv.gateway.redis.model.rows import SLOTS, slot_of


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
