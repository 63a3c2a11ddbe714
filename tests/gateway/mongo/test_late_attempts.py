"""An attempt that a slow gateway still has does not take effect after the outcome of a later attempt has expired."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from bson import Int64

from tests.gateway.access.policies import login_of
from tests.gateway.mongo.secured import SESSION, Document, Secured, frame
from zkv.core.client.request import READ, CommitRequest, KeyRequest, Request
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import PutIf
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import DOCUMENT, kind_of
from zkv.documents.store.layout.retention_times import SESSION_TTL_MS
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import commit_again
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Peer
from zkv.gateway.mongo.dispatch import CloseConnection, reply_to
from zkv.gateway.mongo.frames import parse_request
from zkv.gateway.mongo.owners_and_user_shares import owner_of
from zkv.net import machine

pytestmark = pytest.mark.rule(42)

NUMBER = {"lsid": SESSION, "txnNumber": Int64(1)}
PEOPLE = Namespace("shop", "people")
PAY: Document = {"update": "people", "updates": [{"q": {"_id": 1}, "u": {"$inc": {"money": 1}}}], **NUMBER}


class Clock:
    def __init__(self) -> None:
        self.now_s = 1_000.0


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(machine, "monotonic_s", lambda: clock.now_s)
    return clock


def retry_id(secured: Secured) -> RetryId:
    return RetryId(bytes(SESSION["id"]), 1, owner_of(login_of("admin", secured.access.rules), "client").id)


def money(secured: Secured) -> int:
    return int(secured.documents("shop.people")[0]["money"])


def expire_rows(secured: Secured, clock: Clock) -> None:
    clock.now_s += max(secured.memory.ttls.values()) / 1_000
    for key in secured.memory.ttls:
        secured.memory.store(key, None)


def with_pause(secured: Secured, command: Document, meanwhile: Callable[[], None]) -> Document:
    """The reply of the first gateway, which stands still at its first read."""

    def pause(request: Request[Any]) -> None:
        assert isinstance(request, KeyRequest)
        assert request.kind == READ
        secured.memory.before = lambda request: None
        meanwhile()

    secured.memory.before = pause
    return secured.run("admin", command)


def test_limits_end_before_the_rows_of_sessions() -> None:
    assert limits.STALL_S + limits.ATTEMPT_S_MAX + 2 * limits.REQUEST_S < SESSION_TTL_MS / 1_000


def test_write_that_was_paused_is_not_applied_again(secured: Secured, clock: Clock) -> None:
    secured.ok("admin", {"insert": "people", "documents": [{"_id": 1, "money": 0}]}, gateway=1)
    other = secured.gateways[1].store_without_users

    def repeat_elsewhere() -> None:
        secured.memory.run(other.update(PEOPLE, PAY["updates"], retry=retry_id(secured)))
        expire_rows(secured, clock)

    reply = with_pause(secured, PAY, repeat_elsewhere)
    assert (money(secured), reply["errorLabels"]) == (1, ["RetryableWriteError"])


def test_commit_that_was_paused_does_not_follow_its_abort(secured: Secured, clock: Clock) -> None:
    secured.insert("shop.people", {"_id": 1, "money": 0})
    secured.ok("admin", {**PAY, "autocommit": False, "startTransaction": True})

    def abort_elsewhere() -> None:
        assert not secured.memory.run(commit_again(retry_id(secured)))
        expire_rows(secured, clock)

    reply = with_pause(
        secured, {"commitTransaction": 1, **NUMBER, "autocommit": False, "$db": "admin"}, abort_elsewhere
    )
    assert (money(secured), reply["ok"]) == (0, 0)


def test_write_that_has_waited_in_a_connection_is_not_applied_again(secured: Secured, clock: Clock) -> None:
    secured.insert("shop.people", {"_id": 1, "money": 0})
    gateway, login = secured.gateways[0], login_of("admin", secured.access.rules)

    def send(peer: Peer, command: Document) -> Document:
        request = parse_request(frame({**command, "$db": "shop"}))
        return secured.loop.run_until_complete(reply_to(gateway, peer, request))

    gateway.stalls.beat()
    earlier = Peer(1, "a:1", "client:1", login=login, stalls=gateway.stalls.count)
    secured.ok("admin", PAY, gateway=1)
    expire_rows(secured, clock)
    for _ in range(2):  # before and after the next round of housekeeping
        with pytest.raises(CloseConnection):
            send(earlier, PAY)
        gateway.stalls.beat()
    assert money(secured) == 1
    later = Peer(2, "a:1", "client:2", login=login, stalls=gateway.stalls.count)
    assert send(later, {**PAY, "txnNumber": Int64(2)})["nModified"] == 1


def pausing_at_write(secured: Secured, is_paused: Callable[[Any], bool], meanwhile: Callable[[], None]) -> None:
    """Let the first gateway stand still after its last check, before it sends a write with such an operation."""

    def pause(request: Request[Any]) -> None:
        items = [operation for _, operation in request.items] if isinstance(request, CommitRequest) else request.items
        if any(map(is_paused, items)):
            secured.memory.before = lambda request: None
            meanwhile()

    secured.memory.before = pause


def is_of_document(operation: Any) -> bool:
    return isinstance(operation, PutIf) and kind_of(operation.key) == DOCUMENT


def has_ttl(operation: Any) -> bool:
    return isinstance(operation, PutWithTtl)


@pytest.mark.parametrize("is_paused", [has_ttl, is_of_document])
def test_first_write_of_a_session_that_is_sent_late_is_not_applied_again(
    secured: Secured, clock: Clock, is_paused: Callable[[Any], bool]
) -> None:
    secured.insert("shop.people", {"_id": 0})
    other = secured.gateways[1].store_without_users

    def repeat_and_delete_elsewhere() -> None:
        secured.memory.run(other.insert(PEOPLE, [{"_id": 1}], retry=retry_id(secured)))
        secured.memory.run(other.delete(PEOPLE, [{"q": {"_id": 1}, "limit": 1}]))
        expire_rows(secured, clock)

    pausing_at_write(secured, is_paused, repeat_and_delete_elsewhere)
    reply = secured.run("admin", {"insert": "people", "documents": [{"_id": 1}], **NUMBER})
    assert (secured.documents("shop.people"), reply["errorLabels"]) == ([{"_id": 0}], ["RetryableWriteError"])


@pytest.mark.parametrize("is_paused", [has_ttl, is_of_document])
def test_first_commit_of_a_session_that_is_sent_late_does_not_follow_its_abort(
    secured: Secured, clock: Clock, is_paused: Callable[[Any], bool]
) -> None:
    secured.insert("shop.people", {"_id": 1, "money": 0})
    secured.ok("admin", {**PAY, "autocommit": False, "startTransaction": True})

    def abort_elsewhere() -> None:
        assert not secured.memory.run(commit_again(retry_id(secured)))
        expire_rows(secured, clock)

    pausing_at_write(secured, is_paused, abort_elsewhere)
    reply = secured.run("admin", {"commitTransaction": 1, **NUMBER, "autocommit": False, "$db": "admin"})
    assert (money(secured), reply["ok"]) == (0, 0)


@pytest.mark.parametrize("is_late", [False, True])
def test_write_in_the_commit_of_another_caller_has_its_own_time_limit(
    secured: Secured, clock: Clock, is_late: bool
) -> None:
    secured.insert("shop.people", {"_id": 1, "money": 0})
    other = secured.gateways[1].store_without_users
    visit = {"update": "people", "updates": [{"q": {"_id": 1}, "u": {"$inc": {"visits": 1}}}]}
    no_match = {"update": "people", "updates": [{"q": {"_id": 1, "money": 9}, "u": {"$set": {"money": 0}}}]}
    reads = []

    def pause_at_read_of_visit(request: Request[Any]) -> None:
        if request.kind == READ and DOCUMENT in map(kind_of, request.items):
            reads.append(request)
            if is_late and len(reads) == 2:
                secured.memory.before = lambda request: None
                secured.memory.run(other.update(PEOPLE, PAY["updates"], retry=retry_id(secured)))
                expire_rows(secured, clock)

    async def send_all() -> list[Document]:  # while the first one runs, the payment joins the visit
        messages = [frame({**command, "$db": "shop"}) for command in (no_match, visit, PAY)]
        return await asyncio.gather(*[secured.send("admin", message) for message in messages])

    secured.ok("admin", no_match)  # so the gateway does not have the document in its cache
    secured.memory.before = pause_at_read_of_visit
    replies = secured.loop.run_until_complete(send_all())
    assert len(reads) == 2
    assert secured.documents("shop.people") == [{"_id": 1, "money": 1, "visits": 1}]
    assert [reply["ok"] for reply in replies] == [1, 1, not is_late]
