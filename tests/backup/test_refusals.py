"""`zkv restore` refuses a damaged, cut or foreign backup and a wrong key before it even connects to a cluster."""

import gzip
import io
import itertools
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stderr
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.backup.saved import KEY, OTHER_KEY, saved
from tests.backup.seaweedfs import s3, s3_server  # noqa: F401
from zkv.backup.format import READABLE_MAGICS
from zkv.backup.locations import open_location
from zkv.cli.main import run

Restore = Callable[[bytes, bytes | None], str]  # gets a backup and the key; returns the refusal
ACCEPTED = "accepted"


class ConnectedError(Exception):
    """The command has accepted the backup."""


@pytest.fixture(params=["file", "pipe", pytest.param("s3", marks=pytest.mark.slow)])
def restore(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Restore:
    place = request.getfixturevalue("s3") if request.param == "s3" else f"{tmp_path}/"
    numbers = itertools.count()

    def connect(*arguments: object, **options: object) -> None:
        raise ConnectedError

    def command(source: str, key: bytes | None) -> str:
        monkeypatch.setenv("ZKV_BACKUP_KEY", key.hex()) if key else monkeypatch.delenv("ZKV_BACKUP_KEY", raising=False)
        try:
            with redirect_stderr(io.StringIO()) as errors:
                assert run(["restore", source, "--replace"]) == 2
        except ConnectedError:
            return ACCEPTED
        assert "nothing was written" in errors.getvalue()
        return errors.getvalue()

    def from_location(data: bytes, key: bytes | None) -> str:
        name = f"{next(numbers)}.zkv"  # S3 can complete an abandoned upload late, and so replace a newer one
        with open_location(place).writing(name) as file:
            file.write(data)
        return command(place + name, key)

    def from_pipe(data: bytes, key: bytes | None) -> str:
        reading, writing = os.pipe()
        with ThreadPoolExecutor(1) as pool, open(reading) as stdin:
            monkeypatch.setattr("sys.stdin", stdin)
            pool.submit(write_and_close, writing, data)
            return command("-", key)

    monkeypatch.setattr("zkv.cli.backups.restore.LoadingClient", connect)
    return from_pipe if request.param == "pipe" else from_location


def write_and_close(descriptor: int, data: bytes) -> None:
    with open(descriptor, "wb") as file:
        file.write(data)


@pytest.mark.promise("refused-backups", cases=["file"])
def test_foreign_file_and_wrong_key(restore: Restore) -> None:
    plain, encrypted = saved(), saved([KEY])
    cases = [
        (plain, None, ACCEPTED),
        (encrypted, KEY, ACCEPTED),
        (encrypted, OTHER_KEY, "another key"),
        (encrypted, None, "is encrypted"),
        (plain, KEY, "not an encrypted backup"),
        (b"", None, "not a backup"),
        (gzip.compress(plain), None, "not a backup"),
        (b"zkv backup 9" + plain[12:], None, "another format version"),
        (plain + plain, None, "other bytes follow"),
        (plain[:-1], None, "incomplete"),
        (encrypted[:-1], KEY, "incomplete"),
    ]
    for data, key, expected in cases:
        assert expected in restore(data, key)


@pytest.mark.slow
@pytest.mark.parametrize("value_bytes", [20, 200_000])
@pytest.mark.parametrize("key", [None, KEY], ids=["plain", "encrypted"])
def test_cuts_and_changed_bytes(restore: Restore, key: bytes | None, value_bytes: int) -> None:
    data, refused = saved([key] if key else (), value_bytes=value_bytes), []
    assert restore(data, key) == ACCEPTED

    @given(st.integers(0, len(data) - 1), st.booleans(), st.integers(1, 255))
    @settings(max_examples=25)
    def refuses(offset: int, from_end: bool, change: int) -> None:
        place = len(data) - 1 - offset if from_end else offset
        changed = data[:place] + bytes([data[place] ^ change]) + data[place + 1 :]
        is_harmless = all(one.startswith(READABLE_MAGICS) for one in (data, changed))  # All are read alike.
        for damaged in [data[:place], *([] if is_harmless else [changed])]:
            refused.append(restore(damaged, key))
            assert refused[-1] != ACCEPTED

    refuses()
    print(f"{len(refused)} damaged copies of {len(data)} bytes refused before any connection")  # noqa: T201
