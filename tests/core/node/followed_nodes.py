"""Three nodes whose shard has a follower of the collection OWN."""

from msgspec.structs import replace

from tests.core.node.app_users import HEAD, OWN, AppNodes
from tests.core.node.single_turns import TrioIo, at_rest
from tests.core.node.three_nodes import NAMES
from zkv.core.protocol.messages import HeartbeatAck
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.changefeed.timed_messages import ReadSelectedChanges, TimedChanges, Wanted
from zkv.core.shard.transactions.records import CommitShard


def before_refresh(
    *writes: AtomicOperation, commit: CommitShard | None = None, lease_reads: bool = True
) -> tuple[TrioIo, TrioIo, ReadSelectedChanges]:
    """Return the leader and another replica after these writes, and the request for the changes since before them."""
    nodes = AppNodes(lease_reads=lease_reads)
    for name in NAMES:
        nodes.machines[name].node.from_coordinator(HeartbeatAck(0, True, 1_700_000_000_000, 0, 10))
    first = ReadSelectedChanges(*HEAD, OWN, b"", b"", b"", 60_000, 0, 0, Wanted((OWN,), b"d", is_one_of_several=False))
    (start,) = nodes.answer(nodes.first, first)
    assert isinstance(start, TimedChanges)
    if writes:
        nodes.store(*writes, commit=commit)
    _, leader, other, _ = at_rest(nodes)
    return leader, other, replace(first, position=start.position)


def turn_of_refresh(*writes: AtomicOperation, at_leader: bool = True, lease_reads: bool = True) -> str:
    """Return the kind of the turn that gets a refresh after these writes."""
    leader, other, refresh = before_refresh(*writes, lease_reads=lease_reads)
    return (leader if at_leader else other).turn(refresh)
