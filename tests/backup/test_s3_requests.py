"""S3 leaves out replies: requests are repeated without harm, and an interruption ends each wait."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.backup.s3_mock import URL, MockS3, mock_s3  # noqa: F401
from zkv.backup import s3, s3_requests
from zkv.backup.interruptions import interrupted_when
from zkv.backup.locations import Location, open_location

PART_BYTES = 1_000


@pytest.fixture
def storage(mock_s3: MockS3, monkeypatch: pytest.MonkeyPatch) -> MockS3:  # noqa: F811
    monkeypatch.setattr(s3, "PART_BYTES", PART_BYTES)
    return mock_s3


@pytest.fixture
def short_deadlines(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(s3_requests, "REPLY_S", 1.0)
    monkeypatch.setattr(s3_requests, "BYTES_PER_S", 2**40)


def write(location: Location, content: bytes) -> None:
    with location.writing("a") as file:
        for start in range(0, len(content), 300):
            file.write(content[start : start + 300])


def use_each_request(location: Location) -> None:
    for size in (0, PART_BYTES - 1, PART_BYTES, 3 * PART_BYTES + 1):
        content = random.Random(size).randbytes(size)
        write(location, content)
        assert [(file.name, file.size) for file in location.list()] == [("a", size)]
        with location.reading("a") as file:
            assert file.read() == content
    location.delete("a")
    assert location.list() == []


def test_deadline_grows_with_the_size() -> None:
    sizes = [0, 100_000, 1024 * 1024, 32 * 1024 * 1024]
    assert [s3_requests.deadline_s(size) for size in sizes] == [12, 12, 42, 522]


@pytest.mark.slow
@pytest.mark.usefixtures("short_deadlines")
@pytest.mark.parametrize("operation", ["put", "list", "head", "get", "delete", "begin", "part", "complete"])
def test_request_without_a_reply_is_repeated(storage: MockS3, operation: str, caplog: pytest.LogCaptureFixture) -> None:
    storage.lose_first(operation)
    use_each_request(open_location(URL))
    assert storage.has_lost.is_set()
    assert "S3 has not completed" in caplog.text


@pytest.mark.slow
@pytest.mark.usefixtures("short_deadlines")
def test_silent_storage_fails_after_the_last_attempt(storage: MockS3) -> None:
    storage.is_lost = lambda operation, name: True
    with pytest.raises(TimeoutError, match="in 3 attempts"):
        write(open_location(URL), b"1")
    assert storage.count("put") == s3_requests.ATTEMPTS


def test_older_object_does_not_pass_for_a_refused_upload(storage: MockS3) -> None:
    location = open_location(URL)
    write(location, b"1" * 2 * PART_BYTES)

    def end_upload_after_its_parts(operation: str, name: str) -> bool:
        if operation == "part" and [len(parts) for _, parts in storage.uploads.values()] == [2]:
            storage.uploads.clear()
        return False

    storage.is_lost = end_upload_after_its_parts
    with pytest.raises(OSError, match="zkv/a"):
        write(location, b"2" * 2 * PART_BYTES)
    assert set(storage.objects["zkv/a"]) == set(b"1")


@pytest.mark.parametrize("operation", ["put", "list", "head", "get", "delete", "begin", "part", "complete"])
@pytest.mark.slow
def test_interruption_ends_the_wait_of_another_thread(storage: MockS3, operation: str) -> None:
    storage.lose_first(operation)
    with interrupted_when(storage.has_lost.is_set), ThreadPoolExecutor(1) as thread:
        assert isinstance(thread.submit(use_each_request, open_location(URL)).exception(), KeyboardInterrupt)
