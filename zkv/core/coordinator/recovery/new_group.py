"""Replaces the coordinator group by a new one, on the order of `zkv recover cluster` (rule 84).

One coordinator deletes its replica, and becomes the only member of a group of the next generation. That group has no
map, so `ClusterSearch` rebuilds one, and the other coordinators then join as new members. What the deleted replica knew
is stored with the order in the same write batch. So the search can use it, also after a restart.
"""

from typing import Final

import msgspec

from zkv.core.coordinator.group.leadership import known_leader
from zkv.core.coordinator.group.map_state_machine import MapStateMachine
from zkv.core.coordinator.group.membership import first_id_of, generation_of
from zkv.core.coordinator.group.peers import CoordinatorPeers
from zkv.core.coordinator.recovery.cluster_search import ClusterSearch, OrderedRecovery, StoredState
from zkv.core.coordinator.recovery.kept_settings import copy_of_settings
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.message import Message
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.protocol.cluster_recovery import CoordinatorSurvey, RecoverCluster, SurveyRequest
from zkv.core.protocol.coordinator_group import GROUP
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.commands import EFFECT_NONE
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import with_finished
from zkv.core.shardmap.recoveries import IDS_PER_RECOVERY, is_from_before_recovery
from zkv.ids import ReplicaId, TableId

_ORDER_ROW: Final = b"o"


class NewGroup:
    """Answers the requests of `zkv recover cluster`, whether or not this coordinator leads."""

    def __init__(
        self, host: MultiRaft[MapStateMachine], state: CoordinatorState, peers: CoordinatorPeers, search: ClusterSearch
    ) -> None:
        self._host = host
        self._state = state
        self._peers = peers
        self._search = search

    def load(self) -> None:
        """Continue a recovery that a restart has interrupted."""
        stored = self._host.rows.get(_ORDER_ROW)
        if stored is not None and not self._state.map.version:
            self._search.follow(msgspec.msgpack.decode(stored, type=OrderedRecovery))

    def finish(self) -> None:
        """Forget the order, because the group has a map now, or a later group has replaced it."""
        if self._search.ordered is not None:
            self._search.ordered = None
            self._host.effects.changes[_ORDER_ROW] = None

    def answer(self, request: SurveyRequest | RecoverCluster) -> Message:
        """Handle a request whose sender is an administrator, and return the reply."""
        if isinstance(request, SurveyRequest):
            return self._survey(request.id)
        if not is_from_before_recovery(request.map_version, self._state.map.version):
            if reason := self._reject_reason(request):
                return AdminError(request.id, "NotPossible", reason, EFFECT_NONE)
            self._begin(request)
        return AdminOk(request.id, self._state.map.version)

    def _survey(self, request: int) -> CoordinatorSurvey:
        hosted, me = self._host.hosted.get(GROUP), self._peers.info.name
        replica = hosted.replica.id if hosted is not None else max(self._host.lifecycle.creating, default=ReplicaId(0))
        leads = known_leader(hosted) == me and self._search.ordered is None
        group = tuple(sorted(self._peers.active_incarnations(self._host.now_ms)))
        others = [address for address, _ in self._peers.addresses(self._state.coordinators).values()]
        addresses = (*others, *self._search.node_addresses())
        own = self._stored_state().map
        plain = None if own is None else with_finished(own, 0)
        return CoordinatorSurvey(request, me, replica, leads, plain, group, addresses)

    def _reject_reason(self, request: RecoverCluster) -> str:
        hosted, me = self._host.hosted.get(GROUP), self._peers.info.name
        own = self._stored_state().map
        if own is not None and own.cluster != request.cluster:
            return f"coordinator {me} belongs to cluster {own.cluster:x}"
        if self._search.ordered is not None:
            return ""
        if (leader := known_leader(hosted)) not in ("", me):
            return f"coordinator {leader} leads, and the command must reach it"
        if self._host.lifecycle.creating or (hosted is not None and hosted.installing):
            return f"coordinator {me} is just joining a group"
        members = [hello.name for hello in self._peers.active(self._host.now_ms) if hello.replica]
        if hosted is None and members:
            return f"coordinator {members[0]} has a copy of the shard map, and the command must reach it"
        return ""

    def _begin(self, request: RecoverCluster) -> None:
        """Store the order, and replace the replica unless an earlier order has done that."""
        group = [self._peers.info, *[hello.info for hello in self._peers.active(self._host.now_ms)]]
        ordered = OrderedRecovery(request, tuple(sorted(group, key=lambda info: info.name)), self._stored_state())
        self._host.effects.changes[_ORDER_ROW] = msgspec.msgpack.encode(ordered)
        if self._search.ordered is None:
            self._replace_replica(request)
        self._search.follow(ordered)

    def _replace_replica(self, request: RecoverCluster) -> None:
        """Create a replica whose generation is above that of each earlier group.

        Groups of which no member is left are covered by the map's version: a recovered map begins in a block of
        versions that is no lower than the generation of its group.
        """
        lifecycle, hosted = self._host.lifecycle, self._host.hosted.get(GROUP)
        if hosted is not None:
            lifecycle.destroy(hosted)
        self._state.replace_with(CoordinatorState())
        replicas = [*lifecycle.tombstones.get(GROUP, ()), *[hello.replica for hello in self._peers.known.values()]]
        first = first_id_of(1 + max([request.map_version // IDS_PER_RECOVERY, *map(generation_of, replicas)]))
        membership = Membership(first, (Member(first, self._peers.info.name, self._peers.incarnation),))
        lifecycle.create(first, ShardDescriptor(GROUP, TableId(0), b"", b"", 1, membership))

    def _stored_state(self) -> StoredState:
        state = self._state
        if self._search.ordered is not None:
            return self._search.ordered.own
        if not state.map.version:
            return StoredState()
        policy, quotas = state.access if state.access.version else None, state.quotas if state.quotas.version else None
        return StoredState(state.map.snapshot(), policy, quotas, copy_of_settings(state))
