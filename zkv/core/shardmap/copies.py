"""The rule by which checks count the copies of a shard: a damaged replica has a vote, but is no copy (rule 77)."""

from collections.abc import Callable
from typing import Final, NamedTuple

from zkv.core.raft.messages import Member
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.ids import NodeId

DAMAGE_ADVICE: Final = (
    "start all nodes and wait for the repair; if no sound copy is left, run `zkv recover cluster` first"
)


class Copies(NamedTuple):
    """The voters of a shard that are up: the number of `sound` ones, and the nodes of the `damaged` ones."""

    sound: int
    damaged: list[NodeId]
    has_majority: bool  # of sound voters

    @property
    def damage_text(self) -> str:
        """The words that name the damaged replicas in a refusal."""
        return f"damaged on {' and '.join(self.damaged)}"


def copies_of(info: ShardDescriptor, is_up: Callable[[Member], bool], is_damaged: Callable[[Member], bool]) -> Copies:
    """Count the shard's voters by what the caller knows about them."""
    voters = info.membership.voters
    up = [voter for voter in voters if is_up(voter)]
    damaged = sorted([voter.node for voter in up if is_damaged(voter)])
    sound = len(up) - len(damaged)
    return Copies(sound, damaged, sound >= majority(len(voters)))
