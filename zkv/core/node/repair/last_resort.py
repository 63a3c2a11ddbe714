"""Lets a shard continue from a damaged replica on an operator's order, and keeps the list of what that has lost.

The new state, its membership and the loss go to the engine in one batch, with an applied index after the end of the
log. It is then installed as a snapshot is (rule 21). A crash before the engine's flush leaves the replica damaged.
"""

from typing import Final

import msgspec

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.grants.earlier_leases import EarlierLeases
from zkv.core.node.periodic.backfill import Backfill
from zkv.core.node.registration import NodeIdentity
from zkv.core.node.repair.salvaged_replica import SalvagedReplica, awaits_split
from zkv.core.protocol.messages import LossRequest, StatusAnswer
from zkv.core.raft.eras import first_term_of_next_era
from zkv.core.raft.membership import find
from zkv.core.raft.messages import EntryKind, LogItem, Member, Membership
from zkv.core.raft.ready import EntryId
from zkv.core.shard import records
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import KvReader, prefixed_key
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shard.salvage.records import Loss
from zkv.core.shard.split import decode_split
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.ids import ShardId

Hosted = LocalReplica[ShardStateMachine]
_loss: Final = msgspec.msgpack.Decoder(Loss)


class LastResort:
    """The recoveries from damaged replicas of one node. The node keeps `wall_ms` at the time of day."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        identity: NodeIdentity,
        follower: MapFollower,
        *,
        backfill: Backfill,
        leases: EarlierLeases,
    ) -> None:
        self._host = host
        self._identity = identity
        self._follower = follower
        self._backfill = backfill
        self._leases = leases
        self.wall_ms = 0

    def answer(self, request: LossRequest) -> tuple[StatusAnswer, str]:
        """Act on an operator's request. Return the reply with the stored losses, and a log line or ""."""
        line, shard_map = "", self._follower.map
        hosted = self._host.hosted.get(request.shard)
        shown = shard_map.shards.get(request.shard) if shard_map is not None else None
        if request.action == "forget":
            records.store_twice(self._host.effects.changes, _loss_key(request.shard, request.version), None)
            self._host.effects.flush_engine = True
        elif request.action != "list" and hosted is not None and shown is not None:
            is_current = shown.membership.version + RECOVERY_STEP == request.version
            if is_current and find(shown.membership, hosted.replica.id) is not None:
                act = self.accept if request.action == "accept" else self._promote
                line = act(hosted, request.version)
        return StatusAnswer(request.id, records.encode({"losses": stored_losses(self._host.rows)})), line

    def accept(self, hosted: Hosted, version: int) -> str:
        """Take the next step to make a damaged replica the only member. Return a log line, or "" if it must wait.

        The operator's command repeats its order until the membership has at least this version.
        """
        host, lifecycle = self._host, self._host.lifecycle
        if not self._is_ready(hosted) or self._leases.may_exist or lifecycle.pending_split_children:
            return ""
        replica = host.activate(hosted)
        if replica.has_leader_contact:
            return ""
        if (parent := self._parent_of(hosted)) is not None:
            self._apply_split(*parent)
            return ""
        shown = self._follower.map.shards.get(hosted.shard) if self._follower.map is not None else None
        replica.leave_term(first_term_of_next_era(max(replica.term, shown.term if shown is not None else 0)))
        hosted.installing = True
        host.pipeline.add(LogItem(replica.id, hard_state=replica.hard_state))
        host.pipeline.then(lambda: self._salvage(hosted, version, shown))
        return f"shard {hosted.shard}: an administrator gives up its damaged rows"

    def _promote(self, hosted: Hosted, version: int) -> str:
        """Make a sound replica the only member, because its damaged or missing peers cannot elect it."""
        if hosted.machine is None or hosted.installing or self._host.lifecycle.pending_split_children:
            return ""
        replica = self._host.activate(hosted)
        if replica.leader or replica.has_leader_contact or not replica.recover_alone(version):
            return ""
        return f"shard {hosted.shard}: an administrator makes replica {replica.id} the only one"

    def _salvage(self, hosted: Hosted, version: int, shown: ShardDescriptor | None) -> None:
        """Apply the whole log and install the result, once the replica's new term is on disk."""
        host, lifecycle, replica = self._host, self._host.lifecycle, hosted.replica
        salvaged = SalvagedReplica(lifecycle, hosted, self.wall_ms)
        for entry in replica.suffix(replica.applied):
            salvaged.apply(entry)
        members = Membership(version, (Member(replica.id, self._identity.node, self._identity.incarnation),))
        loss = salvaged.store_sound(EntryId(replica.last.index + 1, replica.last.term), members, shown)
        records.store_twice(host.effects.changes, _loss_key(loss.shard, loss.version), records.encode(loss))
        self._backfill.begin_again()  # it has skipped the damaged replica
        lifecycle.drop_partial_snapshot(replica.id)
        lifecycle.install_stored(hosted, replica.wake)

    def _is_ready(self, hosted: Hosted) -> bool:
        """Whether the replica is damaged, and the engine has all its state."""
        is_changed = prefixed_key(b"d", hosted.replica.id) in self._host.effects.changes
        return hosted.damaged is not None and not hosted.installing and not is_changed

    def _parent_of(self, child: Hosted) -> tuple[Hosted, int] | None:
        """Return the damaged replica that still has the child's rows, and the index of the split that it must apply."""
        for hosted in self._host.hosted.values() if awaits_split(child) else ():
            log = hosted.replica.log
            for entry in log.slice(log.applied, log.committed) if hosted.damaged is not None else ():
                if entry.kind == EntryKind.SPLIT and decode_split(entry.payload).shard == child.shard:
                    return self._parent_of(hosted) or (hosted, entry.index)
        return None

    def _apply_split(self, hosted: Hosted, index: int) -> None:
        """Apply the log up to a committed split. The replica stays damaged, so a sound one can still repair it."""
        if self._is_ready(hosted) and (entries := self._host.activate(hosted).log.take_committed(index)):
            salvaged = SalvagedReplica(self._host.lifecycle, hosted, self.wall_ms)
            for entry in entries:
                salvaged.apply(entry)
            hosted.damaged = salvaged.store_damaged(EntryId(entries[-1].index, entries[-1].term))
            hosted.replica.applied_to(entries[-1].index)


def stored_losses(rows: KvReader) -> list[Loss]:
    """Return the losses of this node that no cleanup has finished with."""
    return [_loss.decode(value) for _, value in rows.scan(b"l", b"m")]


def _loss_key(shard: ShardId, version: int) -> bytes:
    return prefixed_key(b"l", shard) + version.to_bytes(8, "big")
