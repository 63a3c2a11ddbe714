"""Decides which master a gateway names as a Sentinel, and when it announces another one."""

from collections.abc import Callable, Sequence
from typing import Final

from zkv.gateway.redis.cluster.pubsub import Channels, LocalRelay
from zkv.gateway.redis.commands.registry import Command, Message
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.gateway.redis.server.topology.modes import Address, Membership, Mode

_OF_SENTINELS: Final = frozenset(
    ("acl", "auth", "client", "command", "hello", "info", "ping", "quit", "reset", "role", "sentinel")
) | {"subscribe", "unsubscribe", "psubscribe", "punsubscribe"}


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
