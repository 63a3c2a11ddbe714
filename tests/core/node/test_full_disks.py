"""Full disks accept deletions, and a bounded amount of the writes that these depend on."""

import pytest

from tests.core.node.quotas import Limited
from tests.documents.store.shop import USERS, Shop
from zkv import limits
from zkv.core.client.queues.rows import LEASE, QueueRows, Record
from zkv.core.client.request import WRITE
from zkv.core.protocol.quotas import WhenFull
from zkv.core.shard.atomic_batch import Append, CheckVersion, ExtendTtl, PutWithTtl
from zkv.core.shard.commands import Delete, Increment, Put, Reason, Rejected
from zkv.core.shardmap.table_layouts import layout_of
from zkv.documents.store.layout import keys as document_keys
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.errors import Overloaded
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.keyspace_event_rows import EventLog
from zkv.gateway.redis.model.row_store import RowAddress

HOUR_MS = 3_600_000
JOB = Record("0123456789abcdef01234567")
MAIL = QueueRows("jobs", "mail")
READY, HELD = MAIL.ready.start + b"1", MAIL.held_key(JOB.id)


class Full(Limited):
    """A table without a quota. Its disks become full after the first writes."""

    def __init__(self, name: str, *operations) -> None:
        super().__init__(0, WhenFull.REFUSE, name, b"/")
        self.write(*operations)
        self.set_disks(full=True)

    def set_disks(self, *, full: bool) -> None:
        for machine in self.machines.values():
            machine.node.set_disk_state(full=full)
        self.pass_ms(1_000, 25)
        self.first = self.leader()

    def is_refused(self, *operations) -> bool:
        reply = self.write(*operations)
        assert not isinstance(reply, Rejected) or reply.reason is Reason.DISK_FULL
        return isinstance(reply, Rejected)


def test_a_lock_is_renewed_but_no_data_is_written() -> None:
    trio = Full("default", PutWithTtl(b"lock", b"owner", HOUR_MS), Put(b"large", bytes(5_000)))
    assert not trio.is_refused(ExtendTtl(b"lock", HOUR_MS))
    assert trio.is_refused(ExtendTtl(b"large", HOUR_MS))
    assert trio.is_refused(Put(b"lock", b""))
    assert trio.is_refused(Delete(b"large"), Put(b"new", b""))
    assert trio.is_refused(Put(MAIL.body_key(JOB.id), b""), Append(MAIL.ready.start, JOB.encode()))


def test_a_redis_key_is_deleted_with_its_event() -> None:
    head, events = r.metadata_key(b"a"), EventLog("g")
    events.add(RowAddress(0, head), "g", "del")
    trio = Full("redis-0", Put(head, r.encode_string(b"")))
    assert not trio.is_refused(Delete(head), *[operation for _, operation in events.writes([])])
    assert trio.is_refused(Put(r.page_key(r.pages_prefix(head, bytes(8)), 0, 0, 1), b""))


def test_a_document_is_deleted_with_its_count_and_description() -> None:
    bucket = b"0123456789abcdef/"
    document, count = bucket + document_keys.DOCUMENT + b"1", bucket + document_keys.COUNT
    trio = Full("documents", Put(document, b""), Increment(count, 1))
    assert not trio.is_refused(Delete(document), Increment(count, -1), Put(bucket + document_keys.DESCRIPTION, b"d"))
    assert trio.is_refused(Put(document, b""), Increment(count, 1))


def test_a_new_session_deletes_a_document_after_refused_inserts_have_used_their_half(monkeypatch) -> None:
    monkeypatch.setattr(limits, "FULL_DISK_BOOKKEEPING_BYTES", 1_000)
    shop = Shop()
    shop.insert({"_id": 0, "text": "x" * 1_000})
    trio = Full("documents", *[Put(key, value) for key, (_, value) in shop.memory.rows.items()])

    def write_to_disk(request) -> None:  # without the conditions, because the two stores have different versions
        if request.kind == WRITE:
            changes = [operation for operation in request.items if not isinstance(operation, CheckVersion)]
            if trio.is_refused(*map(without_condition, changes)):
                raise Overloaded("the disk is full", effect="none")

    shop.memory.before = write_to_disk
    for number in range(1, 9):
        with pytest.raises(Overloaded):
            shop.insert({"_id": number}, retry=RetryId(b"%d" % number, 1))
    for client in (shop.client, shop.new_client()):
        answer = shop.run(client.delete(USERS, [{"q": {"_id": 0}, "limit": 1}], retry=RetryId(b"new", 1)))
        assert answer["n"] == 1


def test_only_an_empty_row_of_a_session_precedes_a_deletion() -> None:
    layout, session = layout_of("documents"), document_keys.SESSION + b"id"
    for prefix in (b"0123456789abcdef/", b"0123456789abcdef7/", b"0123456789abcdef!/", b"0123456789abcdef!7/"):
        assert layout.precedes_deletion(prefix + session, b"")
        assert not layout.precedes_deletion(prefix + session, b"outcome")
        assert not layout.precedes_deletion(prefix + document_keys.COUNT, b"")


def without_condition(operation):
    if isinstance(operation, Increment):
        return operation
    return Delete(operation.key) if isinstance(operation, Delete) else Put(operation.key, operation.value)


@pytest.mark.parametrize("relief", ["deletion", "space"])
def test_the_reserve_is_protected_and_claims_come_first(relief, monkeypatch) -> None:
    monkeypatch.setattr(limits, "FULL_DISK_BOOKKEEPING_BYTES", 1_000)
    trio, place = Full("jobs", Put(READY, JOB.encode()), Put(b"data", bytes(1_000))), Put(MAIL.waiter_key(1), b"")
    assert [trio.is_refused(place) for _ in range(8)] == [False] * 6 + [True] * 2
    assert not trio.is_refused(Delete(place.key))
    assert trio.is_refused(place)
    assert not trio.is_refused(Delete(READY), Put(HELD, JOB.encode()), PutWithTtl(HELD + LEASE, b"", HOUR_MS))
    assert [trio.is_refused(Delete(HELD), Put(HELD, JOB.encode())) for _ in range(3)] == [False, False, True]
    if relief == "deletion":
        assert not trio.is_refused(Delete(b"data"))
    else:
        trio.set_disks(full=False)
        trio.write(Put(b"data", b""))
        trio.set_disks(full=True)
    assert not trio.is_refused(place)
