"""A group with many consumers keeps them outside the stream's metadata row."""

import pytest

from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.protocol import limits


@pytest.fixture(autouse=True)
def unpaged(redis, rows, clock):
    """A stream with two groups of 150 consumers, as release 0.4.0 stores it."""
    redis("MULTI")
    redis("XADD", "s", 1, "a", "b")
    for group in ("g", "gg"):
        redis("XGROUP", "CREATE", "s", group, 0)
        for number in range(150):
            redis("XREADGROUP", "GROUP", group, f"{number:036}", "STREAMS", "s", ">")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "UNPAGED_CONSUMERS_MAX", 1_000)
        redis("EXEC")
    assert not is_paged(rows, b"s")


def is_paged(rows, key):
    return len(rows.rows[0, metadata_key(key)].value) < limits.PAGE_BYTES


def test_the_next_write_moves_the_consumers_and_copies_keep_them(redis, remote, rows):
    before = redis("XINFO", "STREAM", "s", "FULL")
    redis("XSETID", "s", 1)
    redis("COPY", "s", "copy")
    restore = [b"RESTORE", b"restored", b"0", redis("DUMP", "s")]
    assert redis.finish(redis.session.handle(restore)) == b"OK"
    for key in ("s", "copy", "restored"):
        assert is_paged(rows, key.encode())
        assert remote("XINFO", "STREAM", key, "FULL") == before


def test_a_change_of_one_group_leaves_the_other(redis):
    before = redis("XINFO", "CONSUMERS", "s", "gg")
    assert [redis("XGROUP", "CREATECONSUMER", "s", "g", "") for _ in range(2)] == [1, 0]
    assert [redis("XGROUP", "DELCONSUMER", "s", "g", "0" * 36) for _ in range(2)] == [1, 0]
    assert [one[1] for one in redis("XINFO", "CONSUMERS", "s", "g")] == [b"", *[one[1] for one in before[1:]]]
    assert redis("XGROUP", "DESTROY", "s", "g") == 1
    assert redis("XINFO", "CONSUMERS", "s", "gg") == before


def test_no_page_is_left_after_the_last_group(redis, rows):
    for command in ("XSETID s 1", "XGROUP DESTROY s gg", "XGROUP DESTROY s g"):
        redis(*command.split())
    assert len(rows.rows) == 1


@pytest.mark.parametrize("by_xclaim", [False, True])
def test_claim_reads_many_pending_entries_only_if_one_can_be_idle(redis, remote, rows, clock, monkeypatch, by_xclaim):
    monkeypatch.setattr(limits, "INDEXED_PENDING_MIN", 20)
    monkeypatch.setattr(limits, "PAGE_BYTES", 200)
    claim = ("XREADGROUP", "GROUP", "g", "me", "COUNT", 1, "CLAIM", 1_000, "STREAMS", "t", ">")
    redis("XGROUP", "CREATE", "t", "g", 0, "MKSTREAM")
    for number in range(1, 30):
        redis("XADD", "t", number, "a", "b")
        redis(*claim)
    loads = rows.loads
    assert (remote(*claim), rows.loads) == (None, loads + 1)
    if by_xclaim:
        redis("XCLAIM", "t", "g", "me", 0, 1, "IDLE", 1_000, "JUSTID")
    else:
        clock.now_s += 1
    assert remote(*claim) == [[b"t", [[b"1-0", [b"a", b"b"], 1_000, 1]]]]


def test_the_oldest_time_of_a_group_hides_no_idle_entry(redis, rows, clock, monkeypatch):
    """A gateway's clock can be behind."""
    monkeypatch.setattr(limits, "INDEXED_PENDING_MIN", 1)
    commits = rows.commits
    read = ("XREADGROUP", "GROUP", "g", "0" * 36)
    claim = (*read, "CLAIM", 1_000, "STREAMS", "s", ">")
    assert (redis(*claim), rows.commits) == (None, commits + 1)
    clock.now_s -= 1
    redis(*read, "STREAMS", "s", 0)
    clock.now_s += 1
    assert redis(*claim) == [[b"s", [[b"1-0", [b"a", b"b"], 1_000, 2]]]]
