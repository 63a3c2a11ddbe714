"""Checks that each client operation is applied at most once, even if its key moves to another shard (rule 12).

A sequence number identifies one operation, also when its shard is split. A shard stores the result of each applied
operation, with a version that no other operation gets. A second application would therefore store another result.
"""

from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard.commands import Result
from zkv.core.shard.records import decode_batch
from zkv.core.shard.request_groups import sequences_of
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ClientId, ShardId
from zkv.lab.sim.environment.world import InvariantViolation


class AppliedOnce:
    """Remembers the first result of each operation in any shard, and compares each later result with it."""

    def __init__(self) -> None:
        self._results: dict[tuple[bytes, int], tuple[ShardId, Result]] = {}

    def check[M: StateMachine](self, name: str, hosted: LocalReplica[M], entry: Entry) -> None:
        """Raise InvariantViolation if an operation of this applied entry had another result before, in any shard.

        Results that are seen for the first time are remembered. `name` is the node that has applied the entry.
        """
        machine = hosted.machine
        if not isinstance(machine, ShardStateMachine) or entry.kind != EntryKind.BATCH:
            return
        for group in decode_batch(entry.payload):
            session = machine.sessions.peek(ClientId(group.client))  # a check must not change the node
            for sequence in sequences_of(group):
                result = None if session is None else session.results(sequence, 1).get(sequence)
                if result is None:
                    continue  # rejected, or evicted by a later entry of the same turn
                shard, known = self._results.setdefault((group.client, sequence), (hosted.shard, result))
                if known != result:
                    operation = f"operation {sequence} of client {group.client.hex()}"
                    applications = f"to shard {shard} as {known}, and at {name} to shard {hosted.shard} as {result}"
                    raise InvariantViolation(f"{operation} was applied twice: {applications}")
