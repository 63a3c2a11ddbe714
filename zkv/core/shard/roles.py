"""The role of the cluster as a shard's log states it, and the requests that each role admits (rule 120).

The follower of a standby has a token, which it puts into the id of each request. A request keeps its id when it is
forwarded, waits, or enters a log, so each of these places can check the token.
"""

from enum import IntEnum
from typing import Final

import msgspec

from zkv.core.message import Message
from zkv.core.shard.atomic_batch import WRITING, AtomicGroup
from zkv.core.shard.commands import EFFECT_NONE, Count, Reason, Rejected, WriteGroup
from zkv.core.shard.request_groups import Group

ROLE_RECORD: Final = b"R"  # key in the shard metadata, which splits and merges pass on

# The id of a follower's request has three set bits, 20 bits of the epoch, and 2 + 38 bits of the client's own id.
FOLLOWER_IDS: Final = 7 << 60
_EPOCHS: Final = 1 << 20
_NUMBER_BITS: Final = 38
_NUMBERS: Final = (1 << _NUMBER_BITS) - 1
_TOKEN_AT: Final = _NUMBER_BITS + 2
_SENDER_AT: Final = 61  # the two highest bits of a client's own id name the part of the client that has sent it

IS_STANDBY: Final = "the cluster is a standby, and serves no program until it is promoted"
IS_SWITCHED: Final = "the cluster is being switched to its standby, and refuses all writes"
IS_SUPERSEDED: Final = "a newer follower or a promotion has superseded this follower"
REFUSALS: Final = frozenset({IS_STANDBY, IS_SWITCHED, IS_SUPERSEDED})  # they have no Reason of their own
_NEW_SHARD_RETRY_MS: Final = 10


class RoleKind(IntEnum):
    """Whom a cluster serves. The number is the wire format."""

    SERVING = 0
    STANDBY = 1  # only its follower reads and writes, and only the follower moves the shard clocks
    SWITCHED = 2  # it serves reads, and refuses all writes


class ShardRole(Message, frozen=True, gc=False, order=True):
    """The role in the shard map, and the payload of a ROLE entry. Of two roles, the greater is the later one.

    `epoch` counts the changes of the role. `source` is the id of the cluster that was followed last.
    """

    epoch: Count = 0
    kind: RoleKind = RoleKind.SERVING
    source: Count = 0

    @property
    def is_standby(self) -> bool:
        """Whether the cluster is a standby."""
        return self.kind is RoleKind.STANDBY

    @property
    def first_checked_id(self) -> int:
        """A request with a lower id is admitted without a check."""
        return FOLLOWER_IDS if self.kind is RoleKind.SERVING else 0

    def refusal(self, request_id: int, *, writes: bool) -> str:
        """Return one of REFUSALS, or "" if the role admits the request with this id."""
        if request_id >= FOLLOWER_IDS:
            is_current = self.is_standby and request_id >> _TOKEN_AT == with_token(0, self.epoch) >> _TOKEN_AT
            return "" if is_current else IS_SUPERSEDED
        if self.is_standby:
            return IS_STANDBY
        return IS_SWITCHED if writes and self.kind is RoleKind.SWITCHED else ""


NO_ROLE: Final = ShardRole()
# A replica that is created in a standby has this role until its first ROLE entry. Other replicas of its shard can lack
# it, so it decides nothing when an entry is applied.
UNTIL_FIRST_ROLE: Final = ShardRole(0, RoleKind.STANDBY)

encode_role: Final = msgspec.msgpack.Encoder().encode
_role = msgspec.msgpack.Decoder(ShardRole)


def decode_role(data: bytes | None) -> ShardRole:
    """Decode a ROLE entry or a stored role. Without one, the cluster has always served."""
    return NO_ROLE if data is None else _role.decode(data)


def with_token(request_id: int, epoch: int) -> int:
    """Return the id under which the follower of this epoch sends a request. With the epoch 0, the id stays."""
    if not epoch:
        return request_id
    return (
        FOLLOWER_IDS | epoch % _EPOCHS << _TOKEN_AT | request_id >> _SENDER_AT << _NUMBER_BITS | request_id & _NUMBERS
    )


def without_token(request_id: int) -> int:
    """Return the id that was given to `with_token`."""
    if request_id < FOLLOWER_IDS:
        return request_id
    return (request_id >> _NUMBER_BITS & 3) << _SENDER_AT | request_id & _NUMBERS


def role_rejection(role: ShardRole, group: Group) -> Rejected | None:
    """Return the rejection of a request group by a shard with this role, or None."""
    if role == UNTIL_FIRST_ROLE:
        detail = "the new shard does not have the role of the cluster yet"
        return Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, detail, retry_ms=_NEW_SHARD_RETRY_MS)
    refusal = role.refusal(group.id, writes=role.kind is RoleKind.SWITCHED and _can_change_rows(group))
    return Rejected(group.id, Reason.ACCESS_DENIED, EFFECT_NONE, refusal) if refusal else None


def _can_change_rows(group: Group) -> bool:
    """A batch with only conditions can still commit writes that other shards have prepared."""
    if isinstance(group, AtomicGroup):
        return any(one.participants or not WRITING.isdisjoint(map(type, one.operations)) for one in group.batches)
    return isinstance(group, WriteGroup)
