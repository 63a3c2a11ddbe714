"""Scans compared with a sorted list: every table, direction, bound and cursor, also across splits."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.core.client.fake_cluster import FakeCluster
from zkv import errors, limits
from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.protocol.frames import RequestFrame
from zkv.core.shard.commands import ScanGroup
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import after_prefix

KEYS = [b"%s%02d" % (letter, number) for letter in (b"a", b"b", b"c") for number in range(40)]


def range_cluster() -> FakeCluster:
    return FakeCluster(partitioner=Partitioner.RANGE, splits=(b"a20", b"b", b"b39", b"z"))


def fill(cluster: FakeCluster, keys: list[bytes] = KEYS) -> None:
    cluster.result(ops.mput(dict.fromkeys(keys, b"v")))


def rows(cluster: FakeCluster, scan: Scan, *, most: int | None = None) -> list[bytes]:
    """The keys of a scan, at most `most` of them, as if the caller stopped there."""
    seen: list[bytes] = []
    while (request := scan.next_request()) is not None:
        page = cluster.result(request)
        assert isinstance(page, ScanPage), page
        scan.add_page(page)
        for row in page.rows:
            if len(seen) == most:
                return seen
            seen.append(row[0])
            scan.row_returned(page, row)
        scan.page_returned(page)
    return seen


bound = st.one_of(st.none(), st.sampled_from([*KEYS, b"a", b"b", b"b3", b"zz", b"A"]))
prefix = st.sampled_from([None, b"", b"a", b"b3", b"b39", b"zz", b"\xff"])


@pytest.mark.slow
@given(start=bound, end=bound, prefix=prefix, limit=st.sampled_from([None, 0, 1, 7, 500]), reverse=st.booleans())
@settings(max_examples=150, deadline=None)
def test_range_table_scan_equals_sorted_list(
    start: bytes | None, end: bytes | None, prefix: bytes | None, limit: int | None, reverse: bool
) -> None:
    cluster = range_cluster()
    fill(cluster)
    scan = Scan("default", start=start, end=end, prefix=prefix, limit=limit, reverse=reverse)
    inside = [
        key
        for key in sorted(KEYS, reverse=reverse)
        if (start or b"") <= key and (not end or key < end) and key.startswith(prefix or b"")
    ]
    assert rows(cluster, scan) == inside[:limit]


@pytest.mark.slow
@given(start=bound, end=bound, prefix=prefix, limit=st.sampled_from([1, 7, 500]), reverse=st.booleans())
@settings(max_examples=50, deadline=None)
def test_hash_table_scan_returns_each_matching_row_once(
    start: bytes | None, end: bytes | None, prefix: bytes | None, limit: int, reverse: bool
) -> None:
    cluster = FakeCluster(shards=5)
    fill(cluster)
    seen: list[bytes] = []
    cursor = Scan("default", reverse=reverse).cursor
    while cursor is not None:
        scan = Scan("default", start=start, end=end, prefix=prefix, limit=limit, reverse=reverse, cursor=cursor)
        some = rows(cluster, scan)
        assert len(some) <= limit
        seen += some
        cursor = scan.cursor
    inside = [key for key in KEYS if (start or b"") <= key and (not end or key < end) and key.startswith(prefix or b"")]
    assert sorted(seen) == inside


def test_bounded_hash_table_scan_reads_full_pages() -> None:
    cluster = FakeCluster(shards=1)
    fill(cluster, [b"%03d" % number for number in range(900)])
    assert rows(cluster, Scan("default", start=b"899", limit=1)) == [b"899"]
    assert cluster.count(RequestFrame) <= 3


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("partitioner", list(Partitioner))
@pytest.mark.parametrize("stop", [0, 1, 19, 20, 21, 60, 119, 120])
def test_cursor_resumes_after_last_row_across_split(partitioner: Partitioner, reverse: bool, stop: int) -> None:
    cluster = range_cluster() if partitioner is Partitioner.RANGE else FakeCluster(shards=3)
    fill(cluster)
    scan = Scan("default", reverse=reverse)
    seen = rows(cluster, scan, most=stop)
    middle = cluster.shards[2].info.start + b"\x01"  # type: ignore[index]
    cluster.split(2, middle)
    cursor = scan.cursor
    rest = rows(cluster, Scan("default", reverse=reverse, cursor=cursor)) if cursor is not None else []
    assert sorted(seen + rest) == KEYS
    assert len(seen) == stop


def test_concurrent_writes_never_repeat_or_hide_scanned_rows() -> None:
    cluster = range_cluster()
    fill(cluster)
    scan = Scan("default", limit=None)
    seen = rows(cluster, scan, most=50)
    cluster.result(ops.mdelete([seen[-1], b"a00", b"c00"]))
    cluster.result(ops.mput({b"a000": b"v", b"c39x": b"v"}))
    rest = rows(cluster, Scan("default", cursor=scan.cursor))
    assert seen + rest == [key for key in KEYS if key != b"c00"] + [b"c39x"]


def test_scan_requests_no_more_rows_than_its_limit() -> None:
    cluster = range_cluster()
    fill(cluster)
    scan = Scan("default", limit=25)
    assert len(rows(cluster, scan)) == 25
    limits_asked = [group.limit for _, group in cluster.groups(ScanGroup)]  # type: ignore[attr-defined]
    assert limits_asked == [25, 5]
    assert Scan("default").next_request().items[0].limit == limits.SCAN_PAGE_ROWS_MAX  # type: ignore[union-attr, attr-defined]


@pytest.mark.parametrize("bound", [None, b"a"])
def test_page_size_limits_rows_of_each_reply(bound: bytes | None) -> None:
    cluster = FakeCluster(shards=2)
    fill(cluster)
    assert sorted(rows(cluster, Scan("default", start=bound, page_size=7))) == KEYS
    assert len(rows(cluster, Scan("default", start=bound, page_size=7, limit=10))) == 10
    assert {group.limit for _, group in cluster.groups(ScanGroup)} <= {7, 3}  # type: ignore[attr-defined]


def test_page_size_above_that_of_a_reply_is_accepted() -> None:
    cluster = FakeCluster(shards=2)
    fill(cluster)
    assert sorted(rows(cluster, Scan("default", page_size=1_000_000))) == KEYS
    assert {group.limit for _, group in cluster.groups(ScanGroup)} == {limits.SCAN_PAGE_ROWS_MAX}  # type: ignore[attr-defined]


@pytest.mark.parametrize("size", [0, -1, "5", True])
def test_invalid_page_size_is_rejected(size: int) -> None:
    with pytest.raises(errors.InvalidRequest, match="page_size must be a number of rows, at least 1"):
        Scan("default", page_size=size)


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("partitioner", list(Partitioner))
def test_shard_with_many_pages_returns_each_row_once(partitioner: Partitioner, reverse: bool) -> None:
    cluster = FakeCluster(shards=1, partitioner=partitioner)
    keys = [b"%05d" % number for number in range(2_300)]
    for start in range(0, len(keys), 1_000):
        fill(cluster, keys[start : start + 1_000])
    assert sorted(rows(cluster, Scan("default", reverse=reverse))) == keys
    assert rows(cluster, Scan("default", prefix="0222")) == keys[2_220:2_230] or partitioner is Partitioner.HASH
    assert len(rows(cluster, Scan("default", limit=1_500))) == 1_500


def test_only_unfinished_scan_has_cursor() -> None:
    cluster = range_cluster()
    fill(cluster)
    scan = Scan("default")
    beginning = scan.cursor
    assert rows(cluster, scan) == KEYS
    assert scan.cursor is None
    assert rows(cluster, Scan("default", cursor=beginning)) == KEYS
    assert Scan("default", limit=0).next_request() is None


@pytest.mark.parametrize("cursor", ["", "x", "f?", "r", "fAAAA", "f" + "QUFB" * 3_000, "fé"])
def test_foreign_cursor_is_rejected(cursor: str) -> None:
    with pytest.raises(errors.InvalidRequest):
        Scan("default", cursor=cursor)


def test_stale_scan_reads_from_several_replicas() -> None:
    cluster = range_cluster()
    fill(cluster)
    assert rows(cluster, Scan("default", r="any")) == KEYS
    asked = {address for address, _ in cluster.groups(ScanGroup)}  # type: ignore[arg-type]
    assert len(asked) > 1


@pytest.mark.parametrize(
    ("prefix", "after"), [(b"", b""), (b"a", b"b"), (b"a\xff", b"b"), (b"\xff\xff", b""), (b"a\x00", b"a\x01")]
)
def test_after_prefix_returns_first_key_behind_prefix(prefix: bytes, after: bytes) -> None:
    assert after_prefix(prefix) == after
