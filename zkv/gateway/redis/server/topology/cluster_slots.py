"""Divides the hash slots among the gateways that appear as a Redis Cluster, and redirects clients with MOVED."""

from collections.abc import Callable, Sequence

from zkv.gateway.redis.commands.registry import Command
from zkv.gateway.redis.model.rows import SLOTS, slot_of
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.gateway.redis.server.topology.modes import Address, Membership, Mode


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
        """Whether this gateway executes a command on the key, instead of redirecting it.

        It does if it owns the key's slot, if the members have just changed, or if its list of members may be outdated.
        """
        return self.owns(key) or self._now_s() - self._changed_s < limits.SLOTS_SETTLE_S or not self._is_current()

    def share(self, count: int) -> int:
        """Return this member's equal part of `count` keys for DBSIZE, because keys are not counted by slot."""
        part, rest = divmod(count, len(self.members))
        return part + (self.members.index(self.address) < rest)
