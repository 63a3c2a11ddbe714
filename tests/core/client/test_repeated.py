"""Attempts after a conflict, on a simulated cluster without faults (rule 74)."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.core.apps.queue_site import Site
from zkv import limits
from zkv.core.client import admin
from zkv.core.client import operations as op
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.client.transactions.reserved_attempt import repeat
from zkv.core.client.transactions.retry_rules import Attempts
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.shard.atomic_batch import Append
from zkv.core.shard.commands import Put
from zkv.errors import Conflict

pytestmark = pytest.mark.rule(74)

TABLE = "shop"
SOON_MS = limits.RESERVATION_MS // 4
Function = Callable[[TransactionBuffer], Steps[Any]]


@pytest.fixture(scope="module")
def site() -> Site:
    site = Site()
    site.do(result_of(admin.create_table(TABLE, 1, partitioner="range", delimiter="/", splits=[b"z/"])))
    return site


def put(site: Site, key: bytes, value: bytes = b"") -> int:
    """Returns how long the write has taken."""
    began_ms = site.now_ms
    site.do(result_of(op.put(key, value, table=TABLE)))
    return site.now_ms - began_ms


def second_attempt(site: Site, function: Function, age_s: float = 0) -> tuple[TransactionBuffer, Reservation]:
    """Run the function in a first attempt without a commit, and in a second one."""
    first, second, reservation = TransactionBuffer(), TransactionBuffer(), Reservation(age_s)
    site.do(function(first))
    site.do(repeat(second, first, reservation))
    site.do(function(second))
    return second, reservation


def outcome(buffer: TransactionBuffer) -> Steps[str]:
    try:
        yield from buffer.run_commit()
    except Conflict as error:
        return error.what
    return "committed"


def buying(key: bytes, *more: Put | Append) -> Function:
    def buy(buffer: TransactionBuffer) -> Steps[None]:
        yield from buffer.get(TABLE, key, check=True)
        for operation in (Put(key, b"bought"), *more):
            (buffer.append if isinstance(operation, Append) else buffer.write)(TABLE, operation)

    return buy


@pytest.mark.parametrize(
    "more",
    [
        [],
        [Append(b"a/log/", b"")],
        [Put(b"z/other", b"")],
        [Put(b"a/%d" % number, b"") for number in range(limits.PART_OPERATIONS_MAX + 1)],
    ],
    ids=["one row", "append", "other shard", "parts"],
)
def test_commit_of_a_holder_goes_before_a_waiting_write(site: Site, more: list[Put | Append]) -> None:
    buffer, reservation = second_attempt(site, buying(b"a/stock", *more))
    began_ms, writer = site.now_ms, site.start(result_of(op.put(b"a/stock", b"later", table=TABLE)))
    site.pass_ms(50)
    assert writer.is_running
    assert site.do(outcome(buffer)) == "committed"
    site.do(reservation.release())
    site.finish(writer)
    assert site.now_ms - began_ms < 2 * SOON_MS
    assert site.do(result_of(op.get(b"a/stock", table=TABLE))) == b"later"


def test_first_attempt_gives_way_and_a_block_waits(site: Site) -> None:
    _, reservation = second_attempt(site, buying(b"b/stock"))
    first, block, unrelated = TransactionBuffer(), TransactionBuffer(), TransactionBuffer()
    first.gives_way = unrelated.gives_way = True
    for buffer, key in ((first, b"b/stock"), (block, b"b/stock"), (unrelated, b"b/other")):
        site.do(buying(key)(buffer))
    commits = [site.start(outcome(buffer)) for buffer in (first, block, unrelated)]  # they share a group
    site.pass_ms(SOON_MS)
    refused = "another transaction has reserved key b'b/stock' of table shop"
    assert [commit.result for commit in commits] == [refused, None, "committed"]
    site.do(reservation.release())
    site.finish(*commits)
    assert commits[1].result == "committed"


def test_commit_after_the_end_of_its_reservation_checks_its_reads(site: Site) -> None:
    buffer, _ = second_attempt(site, buying(b"c/stock"))
    assert SOON_MS < put(site, b"c/stock") < limits.RESERVATION_MS + SOON_MS
    assert site.do(outcome(buffer)).endswith("was changed: key b'c/stock' of table shop")


def test_old_transaction_commits_although_a_reader_has_taken_its_key(site: Site) -> None:
    buffer, _ = second_attempt(site, buying(b"d/stock"), age_s=4)
    site.do(Reservation(3_600).keys(TABLE, [b"d/stock"]))
    assert site.do(outcome(buffer)) == "committed"


def test_report_reads_ahead_and_delays_no_write(site: Site) -> None:
    def report(buffer: TransactionBuffer) -> Steps[Any]:
        return (yield from buffer.get(TABLE, b"e/sum", check=True)), (yield from buffer.scan(TABLE, b"e/1", b"e/9"))

    put(site, b"e/2", b"old")
    first, second = TransactionBuffer(), TransactionBuffer()
    site.do(report(first))
    site.do(repeat(second, first, Reservation(0)))
    assert max([put(site, key, b"new") for key in (b"e/sum", b"e/2", b"e/3")]) < SOON_MS
    assert site.do(report(second)) == (None, [(b"e/2", b"old")])
    assert site.do(outcome(second)) == "committed"


def test_report_that_reads_further_rows_is_validated_and_then_keeps_its_reservation(site: Site) -> None:
    second, _ = second_attempt(site, lambda buffer: buffer.get(TABLE, b"f/1", check=True))
    put(site, b"f/1")
    site.do(second.get(TABLE, b"f/2", check=True))
    assert "was changed" in site.do(outcome(second))
    reservation = Reservation(0)
    site.do(repeat(TransactionBuffer(), second, reservation))
    assert put(site, b"f/1") > SOON_MS


def test_rows_that_change_while_they_are_read_ahead_are_read_again(site: Site) -> None:
    first, second, reservation = TransactionBuffer(), TransactionBuffer(), Reservation(0)
    site.do(first.mget(TABLE, [b"g/1", b"g/2"], check=True))
    site.do(reservation.take(first.checks))
    put(site, b"g/1", b"new")  # it ends the reservation
    site.do(repeat(second, first, reservation))
    assert site.do(second.get(TABLE, b"g/1", check=True)) == b"new"


def test_attempts_begin_until_the_deadline_and_have_time_for_their_replies() -> None:
    now_s, begun = [0.0], []
    attempts = Attempts(5.0, lambda: now_s[0], lambda: 1.0)
    for pause_s in attempts.pauses():
        now_s[0] += pause_s
        begun.append((now_s[0], attempts.left_s))
        now_s[0] += 0.7
    assert begun[-1][0] <= 5.0 <= now_s[0]
    assert min([left_s for _, left_s in begun]) >= 2.0
