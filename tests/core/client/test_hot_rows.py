"""Which reads a client remembers as hot, and which rows a transaction may reserve (rule 74)."""

from functools import partial

import pytest

from zkv.core.client.transactions.hot_rows import HotRows, ReadPlaces, kind_of_function
from zkv.core.formats import apps, tasks
from zkv.core.formats.reserved_rows import is_reserved

FIRST, SECOND = ("accounts", 0), ("accounts", 1)
TASKS = apps.queue_prefix("shop", tasks.QUEUE_PREFIX.encode() + b"default")


def test_read_is_hot_for_its_kind_until_ten_seconds_after_its_conflict() -> None:
    hot = HotRows()
    hot.note("pay", {FIRST: True}, 0)
    hot.note("pay", {SECOND: False}, 5)
    assert [hot.of("pay", now_s) for now_s in (9, 11, 16)] == [{FIRST: True, SECOND: False}, {SECOND: False}, {}]
    assert hot.of("report", 9) == {}


def test_only_the_latest_kinds_are_kept() -> None:
    hot = HotRows()
    for kind in range(1_000):
        hot.note(kind, {FIRST: True}, 0)
    assert 900 < min(kind for kind in range(1_000) if hot.of(kind, 0)) < 990


def test_read_is_known_by_its_place_in_its_table() -> None:
    failed = ReadPlaces({})
    for table, row in (("accounts", "ada"), ("rates", "euro"), ("accounts", "bob")):
        assert failed.add(table, row) is None
    later = ReadPlaces(failed.of(["bob", "euro", "unread"], {"bob"}))
    assert [later.add("accounts", row) for row in ("bob", "cy", "di")] == [None, True, None]
    assert later.add("rates", "yen") is False


def test_calls_of_one_function_are_of_one_kind() -> None:
    closures = [lambda txn, number=number: number for number in range(2)]
    assert len({*map(kind_of_function, [*closures, partial(closures[0], number=5)])}) == 1
    assert kind_of_function(lambda txn: None) != kind_of_function(closures[0])


@pytest.mark.parametrize("bucket", [b"", b"a", b"!", b"!a"])
def test_own_rows_of_a_collection_are_reserved_only_if_they_were_read(bucket: bytes) -> None:
    def reserved(*, is_read: bool) -> str:
        keys = {kind: b"0123456789abcdef%b/%b" % (bucket, kind.encode()) for kind in "cdefijnsu"}
        return "".join([kind for kind, key in keys.items() if is_reserved(apps.TABLE, key, is_read=is_read)])

    assert (reserved(is_read=False), reserved(is_read=True)) == ("diu", "defijnsu")


@pytest.mark.parametrize("kind", tasks.BOOKKEEPING)
def test_own_rows_of_tasks_are_reserved_only_if_they_were_read(kind: bytes) -> None:
    assert not is_reserved(apps.TABLE, TASKS + kind, is_read=False)
    assert is_reserved(apps.TABLE, TASKS + kind, is_read=True)
    assert is_reserved("of_a_user", TASKS + kind, is_read=False)


@pytest.mark.parametrize(("useful", "held_s", "pause_s"), [(0, 0.01, 0.6), (4, 0.01, 0), (10_000, 1, 45), (0, 9, 60)])
def test_time_in_vain_beyond_the_credit_pauses_the_hot_reads(useful: int, held_s: float, pause_s: float) -> None:
    hot = HotRows()
    hot.note("pay", {FIRST: True}, 0)
    hot.count("pay", 0.25, 0, was_useful=False)  # the first credit
    for _ in range(useful):
        hot.count("pay", 0.01, 0, was_useful=True)
    hot.count("pay", held_s, 0, was_useful=False)
    hot.note("pay", {FIRST: True}, pause_s * 0.99)
    assert bool(hot.of("pay", pause_s * 0.99)) == (pause_s == 0)
    assert hot.of("pay", pause_s * 1.01)
