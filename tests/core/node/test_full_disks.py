"""Full disks accept the writes that shrink the data, and a bounded amount of others that add none."""

import asyncio
from contextlib import closing

import pytest

from tests.core.node.quotas import Limited
from tests.core.node.redis_writes import redis_on
from tests.documents.store.shop import USERS, Shop
from zkv import limits
from zkv.core.apps.queues.rows import QueueRows, Record
from zkv.core.client.request import WRITE
from zkv.core.formats.queues import LEASE
from zkv.core.formats.tables import layout_of
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.protocol.quotas import WhenFull
from zkv.core.shard.atomic_batch import Append, CheckVersion, ExtendTtl, PutWithTtl
from zkv.core.shard.commands import Delete, Increment, Put, PutIf, Reason, Rejected
from zkv.documents.store.layout import keys as document_keys
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.errors import OutOfDiskSpace, ZkvError
from zkv.gateway.redis.cluster.table_drops import _FLUSHES
from zkv.gateway.redis.commands.redelivery_copies import held_key
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.keyspace_event_rows import EventLog
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.protocol import limits as redis_limits
from zkv.monitoring import gateways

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
    assert trio.is_refused(Put(b"lock", b"a longer owner"))
    assert not trio.is_refused(Delete(b"large"), Put(b"new", b""))
    assert trio.is_refused(Put(MAIL.body_key(JOB.id), b""), Append(MAIL.ready.start, JOB.encode()))


def test_a_redis_key_is_deleted_with_its_event() -> None:
    head, events = r.metadata_key(b"a"), EventLog("g")
    events.add(RowAddress(0, head), "g", "del")
    trio = Full("redis-0", Put(head, r.encode_string(b"")))
    assert not trio.is_refused(Delete(head), *[operation for _, operation in events.writes([])])


def test_a_document_is_deleted_with_its_count_and_description() -> None:
    bucket = b"0123456789abcdef/"
    document, count = bucket + document_keys.DOCUMENT + b"1", bucket + document_keys.COUNT
    trio = Full("documents", Put(document, b""), Increment(count, 1))
    assert not trio.is_refused(Delete(document), Increment(count, -1), Put(bucket + document_keys.DESCRIPTION, b"d"))
    assert trio.is_refused(Put(document, b""), Increment(count, 1))


def test_a_new_session_deletes_a_document_after_refused_inserts_have_used_their_half(monkeypatch) -> None:
    monkeypatch.setattr(limits, "FULL_DISK_BOOKKEEPING_BYTES", 2_000)
    shop = Shop()
    shop.insert({"_id": 0, "text": "x" * 1_000})
    trio = Full("documents", *[Put(key, value) for key, (_, value) in shop.memory.rows.items()])

    def write_to_disk(request) -> None:  # without the conditions, because the two stores have different versions
        if request.kind == WRITE:
            changes = [operation for operation in request.items if not isinstance(operation, CheckVersion)]
            if trio.is_refused(*map(without_condition, changes)):
                raise OutOfDiskSpace("the disk is full", effect="none")

    shop.memory.before = write_to_disk
    for number in range(1, 9):
        with pytest.raises(ZkvError, match="disk is full"):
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


@pytest.fixture
def small_allowance(monkeypatch) -> None:
    monkeypatch.setattr(limits, "FULL_DISK_BOOKKEEPING_BYTES", 4_000)


def use_up(trio: Full, write) -> int:
    """Send `write(number)` until it is refused, and return that number."""
    return next(number for number in range(40) if trio.is_refused(write(number)))


def session(number: int, ttl_ms: int = HOUR_MS) -> PutWithTtl:
    return PutWithTtl(b"0123456789abcdef/s%d" % number, bytes(500), ttl_ms)


@pytest.mark.usefixtures("small_allowance")
@pytest.mark.parametrize("relief", ["deletion", "expiry", "space", "failed deletion", "time"])
def test_the_allowance_counts_space_and_not_traffic(relief) -> None:
    trio = Full("documents", Put(b"a", b""))
    assert not any(trio.is_refused(session(0)) for _ in range(10))
    assert use_up(trio, lambda number: session(number, 1_000 if relief == "expiry" else HOUR_MS)) == 3
    if "deletion" in relief:
        trio.write(Delete(session(0).key, -1 if relief == "deletion" else 999))
    if relief == "space":
        trio.set_disks(full=False)
    if relief != "deletion":
        trio.pass_ms(2_500, 50)
    if relief == "space":
        trio.write(Put(b"a", b""))
        trio.set_disks(full=True)
    assert trio.is_refused(session(3)) == (relief in ("failed deletion", "time"))


@pytest.mark.usefixtures("small_allowance")
def test_writes_that_have_failed_stop_counting() -> None:
    trio = Full("default", *[Put(b"%d" % number, bytes(300)) for number in range(3)])
    assert use_up(trio, lambda number: PutIf(b"%d" % number, bytes(300), 999)) == 2
    trio.pass_ms(2_500, 50)
    assert not trio.is_refused(Put(b"2", bytes(300)))


@pytest.mark.usefixtures("small_allowance")
def test_each_kind_of_write_leaves_room_for_the_more_important_ones() -> None:
    lease = PutWithTtl(b"lease", b"", HOUR_MS), ExtendTtl(b"lease", HOUR_MS)
    trio = Full("jobs", Put(READY, JOB.encode()), *lease, *[Put(b"%d" % number, b"") for number in range(40)])
    overwritten = use_up(trio, lambda number: Put(b"%d" % number, b""))
    assert use_up(trio, lambda number: Put(b"mail/waiter/%d" % number, b""))
    assert use_up(trio, lambda number: ExtendTtl(b"%d" % number, HOUR_MS)) > overwritten > 0
    assert not trio.is_refused(Delete(READY), Put(HELD, JOB.encode()), PutWithTtl(HELD + LEASE, b"", HOUR_MS))
    assert not any(trio.is_refused(lease[1]) for _ in range(30))


@pytest.mark.usefixtures("small_allowance")
@pytest.mark.parametrize(
    ("table", "prefix"),
    [("documents", document_keys.GATEWAYS), ("redis-16", _FLUSHES), (gateways.TABLE, gateways.key_of(1, ""))],
)
def test_gateways_can_use_the_whole_allowance(table, prefix) -> None:
    trio = Full(table, Put(b"a", b""))
    assert use_up(trio, lambda number: Put(prefix + b"%d" % number, bytes(800))) == 4


@pytest.mark.usefixtures("small_allowance")
@pytest.mark.parametrize("short", ["leader", "follower"])
def test_shrinking_overwrites_end_before_the_reserve_does(short) -> None:
    trio = Full("default", *[Put(b"%d" % number, bytes(1_000)) for number in range(9)])
    assert not any(trio.is_refused(Put(b"%d" % number, bytes(999))) for number in range(9))
    name = trio.first if short == "leader" else trio.others(trio.first)[0]
    trio.machines[name].conditions = NodeConditions(refuses_snapshots=True)
    for _ in range(6):  # the shard stays awake
        trio.write(Delete(b"absent"))
        trio.pass_ms(25, 25)
    assert use_up(trio, lambda number: Put(b"%d" % number, bytes(998))) == 3
    assert not trio.is_refused(Delete(b"8"), Put(b"7", b""))


HELD_COPIES = held_key(b"k").decode()
ADD_ENTRY = "XADD k {number} f {item}"


@pytest.mark.parametrize(
    ("add", "remove"),
    [
        ("RPUSH k {item}", "EXPIRE k 999, LPOP k"),
        ("RPUSH k {item}", "LTRIM k 1 -1"),
        ("RPUSH k {item}", "BLMOVE k taken LEFT LEFT 1, LREM taken 1 {item}"),
        ("RPUSH k {item}", "MULTI, BLPOP k 1, HSET {held} field {item}, EXEC, HDEL {held} field"),
        ("HSET k {item} 1", "HDEL k {item}"),
        ("SADD k {item}", "SREM k {item}"),
        ("ZADD k 0 {item}", "ZREM k {item}"),
        (ADD_ENTRY, "XREADGROUP GROUP g c COUNT 1 STREAMS k >, XACK k g {number}, XTRIM k MINID {number}-1"),
    ],
)
@pytest.mark.slow
def test_redis_commands_empty_a_key(add, remove, monkeypatch) -> None:
    monkeypatch.setattr(redis_limits, "PAGE_BYTES", 100)
    trio = Full("redis-0", Put(b"a", b""))
    trio.set_disks(full=False)
    with closing(asyncio.new_event_loop()) as loop:
        redis, _ = redis_on(trio, loop)

        def passes(commands: str, number: int) -> bool:
            text = commands.format(number=number, item=f"{number:02}" + "x" * (number % 3 * 30), held=HELD_COPIES)
            return not any("OOM" in str(redis(*one.split())) for one in text.split(","))

        assert all(passes(add, number) for number in range(1, 25))
        if add == ADD_ENTRY:
            redis("XGROUP", "CREATE", "k", "g", 0)
        trio.set_disks(full=True)
        assert not passes(add, 25)
        assert all(passes(remove, number) for number in range(1, 25))
        assert redis("XLEN" if add == ADD_ENTRY else "EXISTS", "k") == 0
