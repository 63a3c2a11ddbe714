"""A page waits only for the locks in the range that it covers (rule 32)."""

import pytest

from tests.core.node.shard_clocks import batch
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.atomic_groups import as_part
from zkv.core.formats import apps
from zkv.core.shard.commands import Page, Put, ScanGroup, Written
from zkv.core.shard.transactions.records import CommitShard
from zkv.ids import TableId

pytestmark = pytest.mark.rule(32)

QUEUES = [b"mail/ready/", apps.queue_prefix("shop", b"mail") + b"ready/"]


def scan(prefix: bytes, locked: list[bytes], limit: int, *, reverse: bool = False) -> tuple[bytes, bytes] | None:
    """Scan the rows 2, 4 and 6, while each key of `locked` is written by a transaction whose outcome is unknown.

    Return the joined keys of the page and where the next one begins, without the prefix. None: the page waits.
    """
    trio = Trio()
    leader = trio.leader()
    trio.answer(leader, batch(1, *[Put(prefix + key, b"") for key in (b"2", b"4", b"6")]))
    for number, key in enumerate(locked, 10):
        part = as_part(batch(number, Put(prefix + key, b"")), commit_shard=CommitShard(TableId(2), b"z", number + 9, 1))
        assert isinstance(trio.answer(leader, part)[0], Written)
    trio.answers[leader].clear()
    trio.ask(leader, ScanGroup(7, SHARD, 1, 5_000, False, prefix, prefix + b"9", b"", limit, reverse))
    if trio.machines[leader].node.service.reads.locked.waiting:
        return None
    trio.turn()
    (page,) = trio.answers[leader]
    assert isinstance(page, Page)
    assert page.more
    return b"".join([row[0].removeprefix(prefix) for row in page.rows]), page.resume.removeprefix(prefix)


@pytest.mark.parametrize("locked", [b"1", b"2", b"3", b"3\xff", b"4", b"4\0", b"6", b"7"])
def test_page_waits_only_for_locks_before_the_next_page(locked: bytes) -> None:
    assert scan(b"k", [locked], 2) == (None if locked <= b"4" else (b"24", b"4\0"))
    assert scan(b"k", [locked], 2, reverse=True) == (None if locked >= b"4" else (b"64", b"4"))


def test_last_page_waits_for_locks_after_its_rows() -> None:
    assert scan(b"k", [b"7"], 3) is None
    assert scan(b"k", [b"1"], 3, reverse=True) is None


@pytest.mark.parametrize("ready", QUEUES)
def test_page_of_a_queue_ends_before_its_first_locked_job(ready: bytes) -> None:
    assert scan(ready, [b"7"], 9) == (b"246", b"7")
    assert scan(ready, [b"7", b"3", b"5"], 9) == (b"2", b"3")
    assert scan(ready, [b"6"], 9) == (b"24", b"6")


@pytest.mark.parametrize("ready", QUEUES)
def test_page_of_a_queue_waits_if_its_first_job_is_locked(ready: bytes) -> None:
    """A worker takes an empty page for an empty queue."""
    assert scan(ready, [b"1", b"5"], 9) is None
    assert scan(ready, [b"2"], 9) is None
    assert scan(ready, [b"7"], 9, reverse=True) is None
