"""Requests snapshots for the damaged replicas of a node, and answers such requests of other nodes."""

from typing import Final

from zkv.core.log_lines import warning
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.multiraft.snapshots import SnapshotStreams
from zkv.core.node.refusals import damage_text
from zkv.core.node.repair.log_copies import LogCopies, copy_request, take_copy
from zkv.core.protocol.repairs import LogCopy, LogCopyRequest, RepairMessage, RepairRequest
from zkv.core.raft.election import NO_REPLICA
from zkv.core.raft.messages import Member
from zkv.core.raft.progress import Progress
from zkv.core.raft.replica import Replica
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.ids import NodeId, ReplicaId, ShardId

_REQUEST_MS: Final = 250
_REPAIRED_MS: Final = 1_500  # a member that answers its leader for this long without a request counts as sound
# Damaged replicas keep new entries in memory. Above this sum they report a full disk, and so get no more (rule 6).
_UNAPPLIED_BYTES_MAX: Final = 32 * 1024 * 1024

Hosted = LocalReplica[ShardStateMachine]


class Repairs:
    """The repairs of one node. `repaired` counts its replicas that have got their snapshot."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        snapshots: SnapshotStreams[ShardStateMachine],
        follower: MapFollower,
        copies: LogCopies,
    ) -> None:
        self.repaired = 0
        self._host = host
        self._snapshots = snapshots
        self._follower = follower
        self._copies = copies
        self._damaged = host.lifecycle.damaged
        self._logged: set[ShardId] = set()
        self._peers: dict[Progress, tuple[Hosted, int]] = {}  # damaged members, with their leader and last request
        self._last_at_start: dict[ReplicaId, int] = {}
        self._due_ms = 0

    @property
    def is_repairing_peers(self) -> bool:
        """Whether this node leads a shard with a damaged member, and so may have its only sound copy."""
        return bool(self._peers)

    def figures(self) -> dict[str, object]:
        """Return the fields for the node's status."""
        shards = sorted([one.shard for one in self._damaged if one.damaged is not None])
        return {"damaged_shards": shards, "replicas_repaired": self.repaired + len(self._damaged) - len(shards)}

    def have_sound_copies(self) -> bool:
        """Whether each damaged replica knows a leader, and so a sound copy of its rows."""
        return all(hosted.replica.leader != NO_REPLICA for hosted in self._damaged)

    def run(self, *, is_disk_full: bool) -> list[str]:
        """Repeat the requests if they are due, and note the repairs that have ended. Return log lines."""
        if not (self._damaged or self._peers) or self._host.now_ms < self._due_ms:
            return []
        self._due_ms = self._host.now_ms + _REQUEST_MS
        self._forget_repaired_peers()
        has_no_room = sum([self._new_bytes(hosted.replica) for hosted in self._damaged]) > _UNAPPLIED_BYTES_MAX
        lines: list[str] = []
        for hosted in self._damaged:
            hosted.replica.disk_full = is_disk_full or (has_no_room and hosted.damaged is not None)
            lines += [] if hosted.destroyed else self._advance(hosted)
        self._damaged[:] = [hosted for hosted in self._damaged if hosted.damaged is not None and not hosted.destroyed]
        return lines

    def receive(self, message: RepairMessage, sender: NodeId) -> None:
        """Act on a message from or for a damaged replica."""
        hosted = self._host.lifecycle.replica(message.append.target if isinstance(message, LogCopy) else message.target)
        if hosted is None or hosted.installing:
            return
        replica = self._host.activate(hosted)
        if isinstance(message, LogCopyRequest):
            self._copies.answer(replica, message, sender)
        elif hosted.machine is None:
            return
        elif isinstance(message, LogCopy):
            take_copy(replica, message)
        else:
            self._on_request(hosted, message, sender)

    def _new_bytes(self, replica: Replica) -> int:
        """Return the size of the entries that a damaged replica has stored since the node's start."""
        log = replica.log
        return log.bytes_after(min(self._last_at_start.setdefault(replica.id, log.last_index), log.last_index))

    def _on_request(self, hosted: Hosted, request: RepairRequest, sender: NodeId) -> None:
        replica = hosted.replica
        replica.wake()
        if replica.leader_state is None:
            if (wanted := copy_request(replica, request)) is not None:
                self._host.send(Member(request.sender, sender, 0), wanted)
        elif (peer := replica.leader_state.peers.get(request.sender)) is not None:
            peer.is_damaged, self._peers[peer] = True, (hosted, self._host.now_ms)
            if replica.is_current:
                self._snapshots.request(hosted, peer.member)

    def _forget_repaired_peers(self) -> None:
        for peer, (hosted, asked_ms) in list(self._peers.items()):
            leader = hosted.replica.leader_state
            is_led = leader is not None and peer in leader.peers.values() and not hosted.destroyed
            if is_led and peer.last_reply_ms < asked_ms + _REPAIRED_MS:
                self._host.activate(hosted).wake()  # a hibernating member does not answer
            else:
                peer.is_damaged = False
                del self._peers[peer]

    def _advance(self, hosted: Hosted) -> list[str]:
        if hosted.damaged is None:
            self.repaired += 1
            return [f"shard {hosted.shard}: the damaged replica is repaired"]
        self._request(hosted.replica)
        if hosted.shard in self._logged:
            return []
        self._logged.add(hosted.shard)
        return [warning(f"{damage_text(hosted.damaged, self._follower.map)}; it waits for a copy from a sound replica")]

    def _request(self, replica: Replica) -> None:
        """Ask the leader, or else all voters. The map has those that were added after the damage."""
        shard_map, log = self._follower.map, replica.log
        shown = shard_map.shards.get(replica.shard) if shard_map is not None else None
        for voter in dict.fromkeys(replica.membership.voters + (shown.membership.voters if shown is not None else ())):
            if voter.replica == replica.id or replica.leader not in (NO_REPLICA, voter.replica):
                continue
            start, last = self._copies.start(replica), (log.last_index, log.last_term)
            self._host.send(voter, RepairRequest(replica.id, voter.replica, (start.index, start.term), last))
