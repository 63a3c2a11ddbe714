"""Starts the campaigns that wait at a node's `ElectionGate`, as earlier ones end.

Transfers and splits do not wait there. `elections` in a node's status counts the terms that it has begun after a
timeout.
"""

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.raft.election import NO_REPLICA
from zkv.core.shard.state_machine import ShardStateMachine


def start_waiting_campaigns(host: MultiRaft[ShardStateMachine]) -> None:
    """Free the places of ended campaigns, and give them to the replicas that have waited longest.

    A replica that has voted or had contact with a leader meanwhile leaves the queue without a campaign (rule 9).
    """
    gate, replicas, now_ms = host.lifecycle.gate, host.lifecycle.by_replica, host.now_ms
    for own, until_ms in list(gate.running.items()):
        hosted = replicas.get(own)
        if hosted is None or hosted.replica.leader != NO_REPLICA or now_ms >= until_ms:
            del gate.running[own]
    while gate.waiting and gate.has_room:
        own, since_ms = next(iter(gate.waiting.items()))
        hosted = replicas.get(own)
        if hosted is not None and not hosted.installing:
            replica = host.activate(hosted)
            if replica.election_timer.silent_since_ms == since_ms:
                replica.election_timer.deadline_ms = now_ms
                replica.tick(now_ms)
        gate.waiting.pop(own, None)
