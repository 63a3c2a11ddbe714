"""A node logs each change of a tenant with its outcome, and each first access in an hour (rule 124)."""

import pytest

from tests.core.node.app_users import ELSEWHERE, HEAD, OWN, UUID, AppNodes, filled, range_reads
from tests.core.node.three_nodes import CLUSTER
from zkv.core.formats import apps, tenants
from zkv.core.formats.collection_ids import new_id_in
from zkv.core.node.audit import node_audit, tenant_log
from zkv.core.node.audit.node_audit import NodeAudit
from zkv.core.node.audit.reach import EVERY, Reach
from zkv.core.node.audit.tenant_log import Actor, TenantLog
from zkv.core.protocol.audit_events import Outcome
from zkv.core.protocol.frames import RequestFrame
from zkv.core.shard import atomic_batch as atomic
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.core.shard.read_views import messages as views
from zkv.core.shardmap.partitioner import after_prefix
from zkv.ids import NodeId

pytestmark = pytest.mark.rule(124)

ID, NEW_ID = "0123456789abcdef", "fedcba9876543210"
ROW = tenants.row_key("shop", "acme")
PARTITION = apps.app_prefix(tenants.partition_of("shop", "acme"))
DATA = tenants.data_prefix(tenants.partition_of("shop", "acme"), ID)
DOCUMENT = new_id_in(DATA, UUID) + b"/d1"


def record(tenant_id: str = ID, *, holds_jobs: bool = False) -> bytes:
    return tenants.encode_record(tenants.Record(tenant_id, 0, holds_jobs))


class AuditedNodes(AppNodes):
    """The tenant acme has existed before the nodes began to log."""

    def __init__(self) -> None:
        super().__init__()
        filled(self).store(Put(ROW, record()))
        self.events: list[dict[str, object]] = []
        for machine in self.machines.values():
            node = machine.node
            node.frames.audit = NodeAudit(self._write, node.host, node.follower, node.pending)

    def _write(self, event: str, user: str, source: str, **fields: object) -> None:
        self.events.append({"user": user, **fields})

    def take(self, *fields: str, has_accesses: bool = True) -> list[tuple[object, ...]]:
        for machine in self.machines.values():
            assert machine.node.frames.audit is not None
            machine.node.frames.audit.run()
        events, self.events = self.events, []
        return [tuple(map(one.get, fields)) for one in events if has_accesses or one["action"] != "access"]

    def changes(self) -> list[tuple[object, ...]]:
        """The changes that have ended."""
        return [one for one in self.take("action", "outcome", "tenant_id", has_accesses=False) if one[1] != "permitted"]


@pytest.fixture
def nodes() -> AuditedNodes:
    return AuditedNodes()


def test_each_change_of_a_tenant_has_its_outcome(nodes: AuditedNodes) -> None:
    for operation, expected in [
        (PutIf(ROW, record(NEW_ID), 0), ("create", "failed", ID)),
        (Put(ROW, record(holds_jobs=True)), ("change", "done", ID)),
        (Put(ROW, record(NEW_ID)), ("replace", "done", NEW_ID)),
        (Delete(ROW, 1), ("drop", "failed", NEW_ID)),
        (Delete(ROW), ("drop", "done", NEW_ID)),
        (Delete(ROW), ("drop", "failed", None)),
        (Put(ROW, record()), ("create", "done", ID)),
    ]:
        assert nodes.permits(nodes.batch(operation))
        assert nodes.changes() == [expected]


def test_a_drop_is_logged_before_it_can_commit(nodes: AuditedNodes) -> None:
    nodes.ask(nodes.first, nodes.batch(Delete(ROW)))
    assert nodes.take("action", "outcome", "tenant", has_accesses=False) == [("drop", "permitted", "acme")]


def test_a_refused_request_is_logged_as_refused(nodes: AuditedNodes) -> None:
    assert not nodes.permits(nodes.batch(Delete(tenants.row_key("team_a", "acme"))))
    assert not nodes.permits(nodes.read(tenants.data_prefix(tenants.partition_of("bank", "acme"), ID) + b"r.f/"))
    expected = [("ann", "drop", "refused", "team_a"), ("ann", "access", "refused", "bank")]
    assert nodes.take("user", "action", "outcome", "app") == expected


def test_the_leader_logs_the_outcome_of_a_forwarded_drop(nodes: AuditedNodes) -> None:
    nodes.pass_ms(100)
    assert nodes.permits(nodes.batch(Delete(ROW)), follower := nodes.others(nodes.first)[0])
    logged = nodes.take("user", "outcome", "via", has_accesses=False)
    assert logged == [("ann", "forwarded", None), ("ann", "permitted", follower), ("ann", "done", follower)]


def test_a_prepared_drop_has_failed_if_it_is_aborted(nodes: AuditedNodes) -> None:
    nodes.store(Delete(ROW), commit=ELSEWHERE)
    assert nodes.changes() == []
    nodes.store(atomic.ReleaseLocks(ROW, ELSEWHERE.sequence))
    assert nodes.changes() == [("drop", "failed", ID)]


def test_a_change_without_an_outcome_is_logged_as_unknown(nodes: AuditedNodes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_audit, "WAIT_MS", -5_000)
    nodes.ask(nodes.first, nodes.batch(Delete(ROW)))
    assert nodes.changes() == [("drop", "unknown", ID)]


def test_the_deletion_of_a_range_of_tenants_is_logged(nodes: AuditedNodes) -> None:
    assert nodes.permits(nodes.batch(atomic.DeleteOnward(ROW, prefix_bytes=len(ROW) - 4)))
    assert nodes.take("action", "outcome", "all_tenants", has_accesses=False)[1:] == [("drop", "done", True)]


def test_the_first_access_of_each_user_is_logged_with_the_name(nodes: AuditedNodes) -> None:
    for key in (DOCUMENT, ROW, DOCUMENT, OWN + b"/d1", tenants.row_key("shop", "missing")):
        assert nodes.permits(nodes.read(key))
    nodes.queue(nodes.first, nodes.read(DOCUMENT))
    nodes.pass_ms(5)
    logged = nodes.take("user", "action", "outcome", "app", "tenant", "tenant_id")
    assert logged == [(user, "access", "permitted", "shop", "acme", ID) for user in ("ann", "")]


def test_a_read_by_shortcut_is_logged(nodes: AuditedNodes) -> None:
    assert nodes.machines[nodes.first].node.read_by_shortcut(b"id", RequestFrame(CLUSTER, 1, (nodes.read(ROW),)))
    assert nodes.take("tenant") == [("acme",)]


def test_a_whole_backup_is_one_event(nodes: AuditedNodes) -> None:
    nodes.answer(nodes.first, views.PauseWrites(*HEAD, 7))
    nodes.answer(nodes.first, views.ResumeWrites(*HEAD, 7, NodeId(nodes.first), ()))
    for number in (1, 2):
        nodes.answer(nodes.first, views.SnapshotPage(*HEAD, 7, NodeId(nodes.first), number))
    assert nodes.take("action", "all_tenants") == [("access", True)]


@pytest.mark.parametrize(
    ("start", "end", "subjects"),
    [
        (DOCUMENT, after_prefix(DATA), {DATA}),
        (DOCUMENT, after_prefix(DATA) + b"0", {EVERY + b"shop"}),
        (PARTITION, after_prefix(PARTITION), {EVERY + b"shop"}),
        (b"", b"", {EVERY}),
        (OWN, b"", {EVERY}),
        (OWN, b"1", {EVERY}),
        (OWN, after_prefix(OWN), set()),
        (b"catalogue/n", b"catalogue/o", set()),
        (ROW[:-4], after_prefix(ROW[:-4]), set()),
        (apps.app_prefix("shop"), after_prefix(apps.app_prefix("shop")), set()),
    ],
)
def test_a_range_counts_for_all_tenants_that_it_can_have(
    nodes: AuditedNodes, start: bytes, end: bytes, subjects: set[bytes]
) -> None:
    for group in range_reads(nodes, start, end):
        (reach := Reach()).add_group(group)
        assert reach.subjects == subjects


def test_an_access_is_logged_again_after_an_hour_or_when_it_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tenant_log, "KEPT_MAX", 4)
    users: list[str] = []
    now_s = 0.0
    log = TenantLog(lambda event, user, source, **fields: users.append(user), lambda: now_s)
    for now_s, names in ((0, "aa"), (3_599, "a"), (3_600, "a"), (3_601, "bcdea")):  # noqa: B007
        for name in names:
            log.access(Actor(name, ""), DATA, Outcome.PERMITTED)
    assert "".join(users) == "aabcdea"
