"""Decides the requests of users that have rights on some databases of the table `documents`, and not on all of it."""

from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec.structs import replace

from zkv.core.access.rules import AccessRules, Right
from zkv.core.access.tenant_rights import Stored, tenant_rights
from zkv.core.commit_times import is_partial
from zkv.core.formats import apps
from zkv.core.formats.collection_ids import ID_BYTES
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.app_rights.catalogue_index import NAMES, value_in
from zkv.core.node.app_rights.owner_leases import OwnerLeases
from zkv.core.node.app_rights.owner_service import OwnerService
from zkv.core.node.app_rights.request_needs import needs_of
from zkv.core.node.app_rights.row_needs import Forbidden, RowNeeds
from zkv.core.node.app_rights.single_listings import SingleListings
from zkv.core.node.app_rights.tenant_needs import TenantNeeds, shown_page
from zkv.core.node.pending_requests import peer_address
from zkv.core.node.refusals import Refusal, reject_reason
from zkv.core.node.request_service import RequestService
from zkv.core.node.transactions.status_sender import StatusSender
from zkv.core.node.turn_mode import TurnMode
from zkv.core.protocol.owners import RESTORING, UNLISTED_BUDGET_MS, OwnerAnswer, OwnerQuestion
from zkv.core.protocol.required_rights import right_for
from zkv.core.raft.replica import Role
from zkv.core.shard.atomic_batch import AtomicGroup
from zkv.core.shard.changefeed.history import ChangeHistory
from zkv.core.shard.changefeed.messages import Changes, ReadChanges
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.changefeed.timed_messages import TimedChanges
from zkv.core.shard.commands import ReadGroup, Reason, ScanGroup
from zkv.core.shard.key_layout import WriteBatch
from zkv.core.shard.read_views.messages import PinnedRequest
from zkv.core.shard.request_groups import Group, WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.partitioner import after_prefix
from zkv.ids import NodeId, TableId

_RETRY_MS: Final = 5
_TURN_MS: Final = 2
_NEVER_MS: Final = 2**62
_NO_VERSION: Final = 2**63
_NEW_LEADER: Final = Refusal(Reason.UNAVAILABLE, "the leader is new and cannot check rights yet", _RETRY_MS)
_UNKNOWN_TABLE: Final = Refusal(Reason.UNAVAILABLE, "this node does not know a table of the transaction yet", _RETRY_MS)
_RESTORE_RUNS: Final = Refusal(
    Reason.UNAVAILABLE, "a restore is writing the collections; if it has failed, repeat it with --replace", 100
)
_UNKNOWN_OWNER: Final = Refusal(
    Reason.UNAVAILABLE,
    "a right on one database needs an answer from the leader of the catalogue's shard",
    _RETRY_MS,
)
_FORGOTTEN: Final = Refusal(Reason.HISTORY_GONE, "the collection was dropped or replaced")
_MOVED: Final = Refusal(Reason.HISTORY_GONE, "the collection may have been in another database at that time")
_UNKNOWN_MOVES: Final = Refusal(Reason.UNAVAILABLE, "the catalogue's leader has not reached a coordinator yet", 100)

_Owners = list[tuple[Right, tuple[str, ...]]]  # each right is needed on all of its databases


class _NewLeader(Exception):
    """The leader may not have applied all acknowledged writes yet."""


class AppAccess:
    """The rights on databases at one node. A request never waits here: its client repeats it when an owner is unknown.

    The node calls `run`, `note_changes` and `next_ms` only while `is_active`.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        follower: MapFollower,
        shards: StatusSender,
        requests: RequestService,
        *,
        mode: TurnMode,
    ) -> None:
        self.is_active = False
        self._host = host
        self._follower = follower
        self._shards = shards
        self._requests = requests
        self._mode = mode
        self._known = OwnerLeases(TableId(0))
        self._service = OwnerService(host, shards, self._send)

    def admitted(self, rules: AccessRules, user: str, group: Group, table: TableId) -> Group | Refusal:
        """Return the request as the node may serve it, or why the user may not make it now."""
        stored: Callable[[bytes], bytes] = _no_value
        if isinstance(group, WritingGroup):
            hosted = self._host.hosted.get(group.shard)
            if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER:
                return group  # only the leader accepts a write, and it checks forwarded ones
            if reject_reason(group, hosted, hosted.machine) is not None:
                return group  # it is rejected next, and the catalogue may have left the shard
            if not hosted.replica.is_current:
                return _NEW_LEADER
            stored = partial(value_in, hosted.machine)
        if table != self._known.table:
            self._known = OwnerLeases(table)
        try:
            if isinstance(group, AtomicGroup) and group.is_part and not self._knows_other_shards(group):
                return _UNKNOWN_TABLE
            needs = _needs(rules, user, group, stored, partial(self._served_value, group))
            return self._admitted_rows(rules, user, group, needs)
        except _NewLeader:
            return _NEW_LEADER
        except Forbidden as error:
            return _denial(user, str(error), right_for(group), apps.TABLE)

    def _served_value(self, group: Group, key: bytes) -> bytes | None:
        """Read a row as the request would: see `Stored`. The node that gets a forwarded request checks it again."""
        if isinstance(group, PinnedRequest):
            return self._requests.read_views.value_of(group, key)
        hosted = self._host.hosted.get(group.shard)
        if hosted is None or hosted.machine is None or not hosted.machine.descriptor.owns(key):
            return None
        is_leader = hosted.replica.role is Role.LEADER
        if is_leader and not hosted.replica.is_current:
            raise _NewLeader
        is_served = is_leader or (isinstance(group, ReadGroup | ScanGroup) and group.any_replica)
        return value_in(hosted.machine, key) if is_served else None

    def _knows_other_shards(self, group: AtomicGroup) -> bool:
        """Whether the parts name only shards that will answer. Other locks and commit records would stay forever."""
        shard_map = self._follower.map
        assert shard_map is not None
        for batch in group.batches:
            commit = batch.commit_shard
            is_unknown = commit is not None and commit.table not in shard_map.tables
            if commit is not None and is_unknown and not self._shards.is_dropped(commit.table, commit.map_version):
                return False
            for one in batch.participants:
                if b"" < one.end <= one.start:
                    raise Forbidden("commit a transaction with an empty range")
                if one.table not in shard_map.tables and not self._shards.is_gone(one.table):
                    return False
        return True

    def _admitted_rows(self, rules: AccessRules, user: str, group: Group, needs: RowNeeds) -> Group | Refusal:
        for right, database in sorted(needs.databases):
            if not rules.permits_database(user, right, database):
                return _denial(user, f"{right} rows of {database}", right, f"{apps.TABLE}.{database}.*")
        found, is_unknown = self._leased_owners(user, group, needs)
        has_unlisted = len(found) < len(needs.collections)
        index = self._service.complete_index(self._known.table) if needs.changes_listings else None
        if index is not None:
            self.is_active = True
            found += [(Right.WRITE, index.owners(collection)) for collection in needs.listed]
        if isinstance(group, ReadChanges) and group.position and (Right.READ, ()) in found:
            return _FORGOTTEN
        if refusal := _refusal_by_owners(rules, user, found):
            return refusal
        if is_unknown or (needs.changes_listings and index is None):
            self.is_active = True
            self._mode.make_timers_due()
            return _UNKNOWN_OWNER
        if index is not None and isinstance(group, WritingGroup):
            group = SingleListings(index, self._requests.unapplied_writes(group.shard)).checked(group)
        if has_unlisted and isinstance(group, WritingGroup | ReadGroup | ScanGroup):
            return replace(group, budget_ms=min(group.budget_ms, UNLISTED_BUDGET_MS))
        return group

    def admitted_page(
        self, rules: AccessRules, user: str, machine: ShardStateMachine, group: ReadChanges, page: Changes
    ) -> Changes | Refusal:
        """For a request that `admitted` has just passed: the changes that its user gets, or why it gets none.

        A change counts as one of another database unless its time is after the last move of its collection.
        """
        times = [time for time, _ in page.times] if isinstance(page, TimedChanges) else [0] * len(page.changes)
        for _, prefix in sorted(_needs(rules, user, group, _no_value, partial(self._served_value, group)).collections):
            collection = prefix[:ID_BYTES]
            moved_at = self._known.moved_at(collection)
            if moved_at is None:
                return _UNKNOWN_MOVES
            own = (time for change, time in zip(page.changes, times, strict=True) if collection in change[0])
            if moved_at and any(time <= moved_at or is_partial(time) for time in own):
                return _MOVED
            if _precedes_proofs(machine.history, page, collection):
                return _MOVED
        if not rules.tenant_patterns(user):
            return page
        return shown_page(group, page, tenant_rights(rules, user), partial(rules.permits_database, user, Right.READ))

    def _leased_owners(self, user: str, group: Group, needs: RowNeeds) -> tuple[_Owners, bool]:
        """Return the owners of the collections, and whether any is unknown. An unlisted id without rows has no item."""
        now_ms, is_unknown = self._host.now_ms, False
        found: _Owners = []
        for right, prefix in sorted(needs.collections):
            collection = prefix[:ID_BYTES]
            if owners := self._known.owners(collection, now_ms):
                found.append((right, owners))
                continue
            has_rows = self._has_rows(group, prefix)
            if not self._known.is_unlisted(collection, user, now_ms, has_rows=has_rows):
                is_unknown = True
            elif has_rows:
                found.append((right, ()))
        return found, is_unknown

    def _has_rows(self, group: Group, prefix: bytes) -> bool:
        """Whether a key with the prefix is among the rows from which this node would serve the request."""
        end = after_prefix(prefix)
        if isinstance(group, ReadChanges) and group.position:
            return True  # the history can have rows that are deleted
        if isinstance(group, PinnedRequest):
            return self._requests.read_views.has_rows(group, prefix, end)
        hosted = self._host.hosted.get(group.shard)
        if hosted is None or hosted.machine is None:
            return False
        own = hosted.machine.descriptor
        start, end = max(prefix, own.start), min(end, own.end or end)
        return start < end and next(hosted.machine.rows.in_range({}, start, end), None) is not None

    def receive(self, message: OwnerQuestion | OwnerAnswer, sender: NodeId) -> None:
        """Handle a message of another node, or of this one."""
        if isinstance(message, OwnerAnswer):
            self._known.receive(message, self._host.now_ms)
            return
        self.is_active = True
        self._service.receive(message, sender)
        self._service.run()

    def run(self) -> None:
        """Ask and answer the questions that are due."""
        if self._host.now_ms >= self._known.due_ms:
            for question in self._known.questions(self._host.now_ms):
                for node in self._shards.nodes_of(question.table, NAMES, all_voters=True):
                    self._send(node, question)
        self._service.run()
        self.is_active = bool(self._known.leases) or self._service.index is not None

    def note_changes(self, changes: WriteBatch) -> None:
        """Pass the turn's row changes to the index of the catalogue."""
        if self._service.index is not None:
            self._service.index.note_changes(changes)

    def next_ms(self) -> int:
        """When `run` must be called next."""
        if self._service.waiting:
            return self._host.now_ms + _TURN_MS
        return self._known.due_ms if self._known.leases else _NEVER_MS

    def _send(self, node: NodeId, message: OwnerQuestion | OwnerAnswer) -> None:
        if node == self._shards.me:
            self.receive(message, node)
            return
        messages = self._host.effects.messages.setdefault(peer_address(self._follower.map, node), [])
        messages.append(message)


def _needs(rules: AccessRules, user: str, group: Group, stored: Callable[[bytes], bytes], served: Stored) -> RowNeeds:
    if not rules.tenant_patterns(user):
        return needs_of(group, RowNeeds(stored))
    has_databases = rules.permits_some_database(user, Right.READ)
    return needs_of(group, TenantNeeds(stored, tenant_rights(rules, user), served, has_databases=has_databases))


def _refusal_by_owners(rules: AccessRules, user: str, found: _Owners) -> Refusal | None:
    for right, owners in found:
        if owners == RESTORING:
            return _RESTORE_RUNS
        if not owners or not all(rules.permits_database(user, right, owner) for owner in owners):
            return _denial(user, f"{right} this collection", right, f"its database or on {apps.TABLE}")
    return None


def _precedes_proofs(history: ChangeHistory, page: Changes, collection: bytes) -> bool:
    """Whether the page has a change of the collection from the time when a move could leave no proof.

    Earlier releases have stored such changes. The shard's `tenant_parts` begin after them.
    """
    latest = max([part.dropped for part in history.tenant_parts], default=_NO_VERSION)
    return any(
        version <= latest and collection in key and not history.has_tenants(key, key + b"\0", position_of(version))
        for key, version, _ in page.changes
    )


def _no_value(key: bytes) -> bytes:
    return b""


def _denial(user: str, action: str, right: Right, tables: str) -> Refusal:
    return Refusal(Reason.ACCESS_DENIED, f"user {user} has no right to {action}: it needs `{right}` on {tables}")
