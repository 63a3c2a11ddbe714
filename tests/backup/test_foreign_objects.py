"""Objects of other programs neither hide backups nor are deleted."""

import pytest

from tests.backup.s3_mock import MockS3, mock_s3  # noqa: F401
from tests.backup.saved import first_segment, saved
from tests.backup.seaweedfs import s3, s3_server  # noqa: F401
from zkv.backup import s3_listing
from zkv.backup.locations import open_location
from zkv.backup.names import backup_name, backups_in, log_prefix
from zkv.backup.points.stored import timeline_of
from zkv.backup.points.timeline import NO_PARENT, PointName
from zkv.backup.retention import Policy, prune

OLD, NEW = (backup_name(day * 86_400, writer="0000000a") for day in (1, 2))
POINTS = [PointName(1_000, name, "0" * 16, NO_PARENT, 5_000) for name in (OLD, NEW)]
OTHER_LOG = PointName(2_000, "notes.zkv", "0" * 16, NO_PARENT, 5_000).file


@pytest.mark.parametrize(
    ("root", "foreign"),
    [
        *[("zkv/", name) for name in ("/a", "./a", "..", "z\1", "", f"{log_prefix(OLD)}/a", OTHER_LOG)],
        ("", "./a"),
        ("a b+ü/c/", "/a"),
    ],
)
@pytest.mark.slow
def test_backups_are_listed_and_pruned_beside_a_foreign_object(
    mock_s3: MockS3,  # noqa: F811
    root: str,
    foreign: str,
) -> None:
    files = {OLD: saved(), NEW: saved(), foreign: b""} | {point.file: first_segment(point) for point in POINTS}
    mock_s3.objects = {root + name: content for name, content in files.items()}
    location = open_location(f"s3://bucket/{root}")
    assert [(backup.name, backup.size) for backup in backups_in(location)] == [(OLD, len(saved())), (NEW, len(saved()))]
    assert timeline_of(location).points == POINTS
    assert prune(location, Policy(keep=1), 0).deleted == [OLD]
    assert set(mock_s3.objects) == {root + name for name in (NEW, POINTS[1].file, foreign)}


def test_listing_by_pages_accepts_the_endpoint_of_s3_alone(mock_s3: MockS3, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"http://127.0.0.1:{mock_s3.server_port}")
    mock_s3.objects = {"zkv//a": b"", "zkv/b": b""}
    assert [file.name for file in open_location("s3://bucket/zkv/").list()] == ["b"]


@pytest.mark.slow
def test_real_server_accepts_the_signature_of_a_listing_by_pages(s3: str, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    location = open_location(f"{s3}a b/")
    for name in ("a", "b c+d", "e/f"):
        with location.writing(name) as file:
            file.write(b"1")
    listed = location.list()
    monkeypatch.setattr(s3_listing, "children", s3_listing.children_by_pages)
    assert location.list() == listed
    assert len(listed) == 3
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    with pytest.raises(OSError, match="SignatureDoesNotMatch"):
        location.list()
