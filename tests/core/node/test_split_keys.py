"""Split keys keep the key groups of a commit together, and prefer a border between apps."""

from itertools import product

import pytest

from tests.core.node.sampled_loads import SHARD, split_key
from tests.core.shard.shards import Shard
from zkv.core.node.stats.request_sampler import REMEMBERED_INTERVALS, RequestSampler
from zkv.core.node.stats.size_histogram import SizeHistogram
from zkv.core.shard.atomic_batch import AtomicBatch

QUEUE, PAGE, ORDERS, USERS = b"1111.a.q.mail/", b"1111.a.r.page/", b"1111000000000000/", b"1111ffffffffffff/"
OTHER_QUEUE, OTHER_ORDERS = b"2222.b.q.mail/", b"2222000000000000/"
SLOTS = [b"%02d/" % number for number in range(20)]
ORDER = [ORDERS] * 4 + [QUEUE] * 2 + [PAGE]
WORK = [[QUEUE] * 3] * 2 + [[PAGE]] * 3  # a claim, an acknowledgement and a miss


@pytest.mark.parametrize(("work", "hits"), [(0, 0), (1, 0), (4, 10), (1, 300)])
def test_other_requests_of_an_app_do_not_outvote_its_orders(work: int, hits: int) -> None:
    assert split_key([ORDER, *WORK * work], [b"1111.a.r.%d/" % number for number in range(hits)]) == b""


def test_a_pause_of_the_orders_divides_an_app_only_if_it_is_long() -> None:
    asked = RequestSampler()
    assert split_key([ORDER], asked=asked) == split_key(WORK, asked=asked) == b""
    for _ in range(REMEMBERED_INTERVALS):
        asked.look({SHARD: 1})
    assert split_key(WORK, asked=asked) == PAGE


def test_independent_collections_are_split_despite_a_rare_transaction() -> None:
    assert split_key([[ORDERS] * 4, [USERS] * 4] * 20 + [[ORDERS, USERS]]) == USERS


def test_a_border_that_divides_no_commit_wins_over_the_middle() -> None:
    assert split_key([[b"a/", b"b/"]] * 4 + [[b"c/", b"d/", b"d/"]] * 4, table="t") == b"c/"


def test_two_apps_are_split_at_the_digits() -> None:
    assert split_key([[QUEUE]] * 5 + [[ORDERS]] + [[OTHER_ORDERS]] * 4) == b"2222"


def test_transactions_of_random_pairs_are_not_divided() -> None:
    assert split_key(list(product(SLOTS, repeat=2)), table="t") == b""


@pytest.mark.parametrize("table", ["redis-0", "documents", "t"])
def test_pipelines_are_divided_only_beside_much_other_work(table: str) -> None:
    assert split_key([SLOTS], SLOTS * 10, table) == b""
    assert split_key([SLOTS, *[[slot] for slot in SLOTS] * 50], table=table)


def test_descending_keys_mean_nothing_outside_redis() -> None:
    assert split_key([SLOTS[::-1]], table="t") == b""


def test_commits_with_two_phases_get_no_further_shard(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(AtomicBatch, "is_part", True)
    assert split_key([SLOTS], table="redis-0") == b""
    assert split_key([[slot] for slot in SLOTS], table="redis-0")


def test_writes_are_reported_apart_from_reads() -> None:
    asked = RequestSampler()
    split_key([SLOTS], SLOTS * 3, asked=asked)
    assert asked.writes_among(SHARD, 1_000) == pytest.approx(250, abs=60)
    assert asked.writes_among(SHARD, -1) == -1


@pytest.mark.parametrize(("pages", "expected"), [([SLOTS], b""), ([SLOTS[:10], SLOTS[:9:-1]], b"10")])
def test_scans_are_split_between_their_pages(pages: list[list[bytes]], expected: bytes) -> None:
    machine, asked = Shard().machine, RequestSampler()
    for keys in pages * 1_000:
        asked.scanned(SHARD, keys, machine.partition)
    asked.look({SHARD: 1})
    assert asked.split_key(SHARD, "t", b"", ())[1] == expected


@pytest.mark.parametrize(
    ("sizes", "expected"),
    [((50, 20, 10, 20), b"2222"), ((50, 40, 5, 5), ORDERS), ((1, 90, 4, 5), b"2222")],
    ids=["near", "far", "far but best"],
)
def test_a_split_by_size_prefers_a_near_border_between_apps(sizes: tuple[int, ...], expected: bytes) -> None:
    histogram = SizeHistogram()
    for group, size in zip((QUEUE, ORDERS, OTHER_QUEUE, OTHER_ORDERS), sizes, strict=True):
        histogram.add(group + b"row", size)
    assert histogram.middle(b"/", table="documents") == expected
