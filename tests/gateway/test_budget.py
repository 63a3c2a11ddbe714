"""All protocols use one budget: large work is refused while other work has the memory, and small work is served."""

import asyncio
import gc
import tracemalloc
from types import SimpleNamespace

import pytest

from tests.gateway.connections.clients import PROTOCOLS, MemoryGateway, settle, upload
from tests.gateway.redis.conftest import loop, redis, rows, server  # noqa: F401
from tests.gateway.redis.shortcut_client import REPLY
from zkv import budget
from zkv.documents.errors import DocumentError
from zkv.documents.meter import Hold
from zkv.errors import Overloaded
from zkv.gateway import limits
from zkv.gateway.http.reply_budget import Budget, SharedBudget
from zkv.gateway.mongo.cursors import Cursors, OpenCursor
from zkv.gateway.mongo.owners_and_user_shares import Owner, memory_shares
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.model.row_store import RowAddress

MB = 1_000_000


@pytest.fixture
def others():
    """Other work, which has left 1 MB for large work."""
    gc.collect()
    charge = budget.Charge()
    charge.set(budget.PROCESS.left() - MB)
    yield charge
    charge.set(0)


def test_a_large_redis_command_is_refused_and_writes_nothing(redis, others):  # noqa: F811
    left = budget.PROCESS.left()
    assert redis("SETRANGE", "large", 900_000, "x").startswith("LOADING zkv: the gateway has no memory")
    assert (redis("EXISTS", "large"), budget.PROCESS.left()) == (0, left)
    others.set(others.size + 1_000 * MB)
    assert redis("INCR", "small") == 1
    others.set(0)
    assert redis("SETRANGE", "large", 900_000, "x") == 900_001


@pytest.mark.parametrize("last", ["GET set", "SCARD set", "SETRANGE refused 900000 x"])
def test_redis_frees_an_execution_without_a_garbage_collection(redis, monkeypatch, last):  # noqa: F811
    monkeypatch.setattr("zkv.gateway.redis.protocol.limits.EXECUTION_BYTES_MAX", 4 * MB)
    redis("SADD", "set", "member")
    redis("SET", "large", "x" * 900_000)
    gc.disable()
    tracemalloc.start()
    try:
        for words in ("MULTI", "SCARD set", *["COPY large copy REPLACE"] * 2, "SETRANGE new 900000 x", last, "EXEC"):
            redis(*words.split())
        before = tracemalloc.get_traced_memory()[0]
        gc.collect()
        assert before - tracemalloc.get_traced_memory()[0] < MB / 2
    finally:
        tracemalloc.stop()
        gc.enable()


@pytest.mark.usefixtures("others")
def test_a_redis_load_ends_when_its_rows_do_not_fit():
    kept, left = [], budget.PROCESS.left()

    async def ask(request, timeout_s):
        for _ in request.items:  # a reply of the cluster for each row
            kept.extend(request.convert([bytes(300_000)], REPLY))
        return dict(zip(request.items, kept, strict=True))

    with pytest.raises(Overloaded):
        asyncio.run(ClusterRows(SimpleNamespace(ask=ask)).load([RowAddress(0, b"%d" % one) for one in range(10)]))
    assert (kept.count(None), budget.PROCESS.left()) == (7, left)


@pytest.mark.usefixtures("others")
def test_http_replies_and_queries_count_against_each_other():
    large, small = Budget(SharedBudget()), Budget(SharedBudget())
    large.add(2 * MB)
    small.add(1_000)
    assert (type(large.excess()), small.excess()) == (Overloaded, None)
    large.release()
    with pytest.raises(DocumentError):
        Hold(100 * MB)
    large.add(MB // 2)
    assert large.excess() is None


@pytest.mark.usefixtures("others")
def test_a_cursor_counts_once():
    cursors, left = Cursors(memory_shares()), budget.PROCESS.left()

    def keep(*contents):
        number = cursors.add(OpenCursor(contents, "a.b", Owner("", ""), b""))
        asyncio.run(cursors.put_back(number))
        return number

    first = keep(bytes(600_000), Hold(600_000))
    with pytest.raises(DocumentError, match="no memory"):
        keep(bytes(600_000))
    cursors.delete(first)
    cursors.delete(keep(bytes(600_000)))
    assert budget.PROCESS.left() == left


@pytest.mark.usefixtures("others")
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_connections_get_their_share_and_what_other_work_has_left(monkeypatch, protocol):
    monkeypatch.setattr(limits, "CONNECTIONS_SHARE_BYTES", MB)

    async def closed():
        gateway, left = MemoryGateway(), budget.PROCESS.left()
        clients = [gateway.connect(protocol) for _ in range(3)]
        for client in clients:
            await client.send(upload(protocol, 800_000))
        count = sum([client.is_closed for client in clients])
        assert budget.PROCESS.left() < left - MB // 2
        for client in clients:
            client.close()
        await settle()
        assert budget.PROCESS.left() == left
        return count

    assert asyncio.run(closed()) == 1


def test_http_replies_of_one_user_leave_room_for_another():
    shared = SharedBudget()
    budgets, refused = [Budget(shared, user) for user in ["ann"] * 9 + ["bob"]], []
    for one in budgets:
        one.add(15 * 2**20)
        refused.append(one.excess() is not None)
    for one in budgets:
        one.release()
    assert (refused, shared.by_holder) == ([False] * 8 + [True, False], {})
