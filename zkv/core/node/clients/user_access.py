"""The rights of users at one node. The node keeps the latest policy, so that it needs no coordinator to decide."""

from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from zkv.core.access.changes import without_rates
from zkv.core.access.rules import CLUSTER, AccessPolicy, Right
from zkv.core.access.tenant_rights import tenant_rights
from zkv.core.formats.documents import DOCUMENTS, RIGHTS_PROBE
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.app_rights.app_access import AppAccess
from zkv.core.node.clients.slowed_users import SlowedUsers
from zkv.core.node.refusals import Refusal
from zkv.core.protocol.access_messages import PolicyAnswer, PolicyRequest
from zkv.core.protocol.client_access import LOGIN_ENDED, NO_LOGIN, ClientAccess, no_right, refused_event
from zkv.core.protocol.required_rights import right_for
from zkv.core.raft.ready import Rng
from zkv.core.shard.changefeed.messages import Changes, ReadChanges
from zkv.core.shard.commands import ReadGroup, Reason
from zkv.core.shard.key_layout import KvReader, WriteBatch
from zkv.core.shard.request_groups import Group
from zkv.core.shard.roles import FOLLOWER_IDS
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.recoveries import is_from_before_recovery
from zkv.ids import TableId

_POLICY_ROW: Final = b"u"
_RETRY_MS: Final = 50
_decoder = msgspec.msgpack.Decoder(AccessPolicy)


NOT_LOGGED_IN: Final = Refusal(Reason.ACCESS_DENIED, NO_LOGIN)
LOGGED_OUT: Final = Refusal(Reason.UNAVAILABLE, LOGIN_ENDED, _RETRY_MS)
_UNKNOWN_TABLE: Final = Refusal(Reason.UNAVAILABLE, "this node does not know the table yet", _RETRY_MS)


class UserAccess:
    """The policy of one node, and the decision on each request group of a user."""

    def __init__(
        self, rng: Rng, rows: KvReader, host: MultiRaft[ShardStateMachine], follower: MapFollower, apps: AppAccess
    ) -> None:
        self.clients = ClientAccess(rng, lambda: host.now_ms / 1_000)
        self.slowed = SlowedUsers()
        self._apps = apps
        self._rows = rows
        self._host = host
        self._follower = follower
        self._stored_version = 0
        self._is_lost = False  # by damage, until the coordinator has answered

    def load(self) -> None:
        """Load the stored policy. An empty row stands for one that may have been lost (rule 77)."""
        stored = self._rows.get(_POLICY_ROW)
        self._is_lost = stored == b""
        if stored:
            self._use(_decoder.decode(stored))
            self._stored_version = self.version

    def save(self, changes: WriteBatch) -> None:
        """Add the policy to `changes`, unless that version is stored."""
        if self.version != self._stored_version:
            self._stored_version = self.version
            changes[_POLICY_ROW] = msgspec.msgpack.encode(self.clients.rules.policy)

    @property
    def version(self) -> int:
        """The version of the policy."""
        return self.clients.rules.version

    def may_have_users(self) -> bool:
        """Whether clients without a key must be refused."""
        return self._is_lost or self.clients.rules.has_users

    def requests(self) -> list[PolicyRequest]:
        """Ask for a lost policy. The coordinator sends it unasked, but says nothing if there is none."""
        return [PolicyRequest(1)] if self._is_lost else []

    def adopt(self, answer: PolicyAnswer) -> bool:
        """Decide by this policy of the coordinator from now on. Returns whether it is new."""
        policy = answer.policy
        if policy is None or (answer.id and (policy.version or not self._is_lost)):  # a reply may lack the secrets
            return False
        if self._is_lost:
            self._is_lost, self._stored_version = False, -1
        known = self.clients.rules.policy
        if policy != known and without_rates(policy) == known:  # this node got that version before its upgrade
            self._stored_version = -1
        elif policy.version == self.version or is_from_before_recovery(policy.version, self.version):
            return False
        self._use(policy)
        return True

    def _use(self, policy: AccessPolicy) -> None:
        self.clients.adopt(policy)
        self.slowed.set_rates(self.clients.rules.rates)

    def report(self) -> list[PolicyAnswer]:
        """Return a message with this node's access policy, for a coordinator that has lost it. Empty: there is none."""
        return [PolicyAnswer(0, self.clients.rules.policy)] if self.version else []

    def readable_with(self, token: bytes) -> Callable[[str], bool]:
        """Whether the user of this token may read a table."""
        rules = self.clients.rules
        return partial(rules.permits, rules.user_of(token), Right.READ)

    def admitted(self, user: str, group: Group, origin: bytes, pinned: TableId | None = None) -> Group | Refusal:
        """Return the request to submit, also if the node does not know the shard, or why the user may not make it.

        `pinned` is the table of the request's pin, which outlasts a merge of its shard.
        """
        shard_map, hosted = self._follower.map, self._host.hosted.get(group.shard)
        info = shard_map.shards.get(group.shard) if shard_map is not None else None
        if info is None and hosted is not None and hosted.machine is not None:
            info = hosted.machine.descriptor
        table_id = pinned if info is None else info.table
        table = shard_map.tables.get(table_id) if shard_map is not None and table_id is not None else None
        if table is None:
            return group if info is None else _UNKNOWN_TABLE
        if group.id >= FOLLOWER_IDS and not self.clients.rules.permits(user, Right.ADMIN, CLUSTER):
            return Refusal(Reason.ACCESS_DENIED, no_right(user, Right.ADMIN, CLUSTER))
        right = right_for(group)
        if self.clients.rules.permits(user, right, table.name):
            return group
        rules = self.clients.rules
        has_part = rules.permits_some_database(user, right) or (
            right is Right.READ and tenant_rights(rules, user).grants
        )
        if table.name == DOCUMENTS and table.delimiter == b"/" and has_part:
            result = self._apps.admitted(rules, user, group, table.table)
        else:
            result = Refusal(Reason.ACCESS_DENIED, no_right(user, right, table.name))
        is_probe = isinstance(group, ReadGroup) and table.name == DOCUMENTS and group.keys == (RIGHTS_PROBE,)
        if isinstance(result, Refusal) and result.reason is Reason.ACCESS_DENIED and not is_probe:
            self.clients.record(refused_event(origin, user, right, table.name))
        return result

    def admitted_page(self, user: str, group: ReadChanges, page: Changes, origin: bytes) -> Changes | Refusal:
        """Return the changes that the user gets, or why it gets none. The request can have outlasted its right."""
        admitted = self.admitted(user, group, origin)
        if isinstance(admitted, Refusal):
            return admitted
        shard_map, hosted = self._follower.map, self._host.hosted[group.shard]
        assert shard_map is not None
        assert hosted.machine is not None
        table = shard_map.tables[hosted.machine.descriptor.table]
        if self.clients.rules.permits(user, right_for(group), table.name):
            return page
        return self._apps.admitted_page(self.clients.rules, user, hosted.machine, group, page)

    def masked_table(self, user: str) -> TableId | None:
        """The table `documents`, unless the user may read all of it. See `ReadViews.masked_table`."""
        shard_map = self._follower.map
        table = shard_map.tables_by_name.get(DOCUMENTS) if shard_map is not None else None
        return None if table is None or self.clients.rules.permits(user, Right.READ, DOCUMENTS) else table.table
