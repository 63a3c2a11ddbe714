"""A directory and a real S3 server as locations."""

import gc
import random
from pathlib import Path

import pytest

from tests.backup.seaweedfs import s3, s3_server  # noqa: F401
from zkv.backup import s3 as buckets
from zkv.backup.locations import locate, open_location
from zkv.errors import InvalidRequest, StartError, TooLarge

KEY = bytes(range(32))
MIB = 1024 * 1024


@pytest.fixture(params=["directory", pytest.param("s3", marks=pytest.mark.slow)])
def place(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(buckets, "PART_BYTES", 5 * MIB)
    return request.getfixturevalue("s3") if request.param == "s3" else str(tmp_path)


@pytest.mark.parametrize("keys", [(), (KEY,)])
def test_files_are_written_listed_read_and_deleted(place: str, keys: tuple[bytes, ...]) -> None:
    location = open_location(place, keys)
    files = {"a": b"", "a.log/1/x": b"secret", "b": random.Random(1).randbytes(11 * MIB)}
    for name, content in files.items():
        with location.writing(name) as file:
            file.write(content[:3])
            file.write(content[3:])
    assert [one.name for one in location.list()] == list(files)
    assert [one.name for one in location.list("a.log/")] == ["a.log/1/x"]
    for after, later in [("", ["a", "b"]), ("a", ["b"]), ("b", [])]:
        assert sorted(one.name for one in location.store.files_after("", after)) == later
    assert [one.name for one in location.store.files_after("a.log/1/", "a.log/1/w")] == ["a.log/1/x"]
    with location.store.open("a.log/1/x") as file:
        assert (b"secret" in file.read()) == (not keys)
    for name, content in files.items():
        with location.reading(name) as file:
            assert file.read() == content
        location.delete(name)
    location.delete("a")
    assert location.list() == location.list("a.log/") == []
    with pytest.raises(FileNotFoundError), location.reading("a"):
        pass


@pytest.mark.parametrize("size", [10, 11 * MIB])
def test_failed_write_keeps_the_old_file(place: str, size: int) -> None:
    location = open_location(place)

    def write(content: bytes) -> None:
        with location.writing("a") as file:
            file.write(content)
            if content != b"old":
                raise KeyboardInterrupt

    write(b"old")
    with pytest.raises(KeyboardInterrupt):
        write(bytes(size))
    gc.collect()
    assert [(one.name, one.size) for one in location.list()] == [("a", 3)]


def test_reader_never_gets_bytes_of_a_replacement(place: str) -> None:
    location = open_location(place)
    with location.writing("a") as file:
        file.write(b"1" * MIB)
    with location.reading("a") as old:
        assert old.read(1) == b"1"
        with location.writing("a") as file:
            file.write(b"2" * MIB)
        if place.startswith("s3://"):
            with pytest.raises(OSError, match="replaced"):
                old.read()
        else:
            assert set(old.read()) == set(b"1")


@pytest.mark.slow
def test_refusals_of_s3_name_their_cause(s3: str, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    monkeypatch.setattr(buckets, "PARTS_MAX", 0)
    with pytest.raises(TooLarge, match="maximum of one file in S3"), open_location(s3).writing("a") as file:
        file.write(b"1")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    with pytest.raises(OSError, match="SignatureDoesNotMatch"):
        open_location(s3).list()


@pytest.mark.parametrize("environment", [{}, {"AWS_ACCESS_KEY_ID": "a"}, {"AWS_WEB_IDENTITY_TOKEN_FILE": "a"}])
def test_s3_needs_a_named_source_of_credentials(environment: dict[str, str]) -> None:
    with pytest.raises(StartError, match="AWS_SECRET_ACCESS_KEY"):
        buckets.require_credentials(environment)


def test_secret_with_a_line_end_is_refused() -> None:
    with pytest.raises(StartError, match="AWS_ACCESS_KEY_ID has a line end"):
        buckets.require_credentials({"AWS_ACCESS_KEY_ID": "a\n", "AWS_SECRET_ACCESS_KEY": "b"})


def test_path_names_a_file_or_a_location(tmp_path: Path) -> None:
    assert locate(str(tmp_path))[1] == locate("missing/")[1] == ""
    for text in ("a.zkv", "/a", f"{tmp_path}/a"):
        location, name = locate(text)
        assert location.address(name) == text
    with pytest.raises(InvalidRequest, match="gs://"):
        locate("gs://bucket/a.zkv")
