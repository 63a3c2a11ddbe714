"""The encryption alone finds each change, also of content without checksums."""

import io
from pathlib import Path

import pytest

from tests.backup.saved import KEY, OTHER_KEY
from zkv.backup import encryption
from zkv.backup.encryption import Keys, decrypting, encrypting, load_keys
from zkv.errors import InvalidRequest

HEAD, CHUNK = 13 + 32 + 16, 8 + 16


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(encryption, "CHUNK_BYTES", 8)


def sealed(content: bytes, keys: Keys = (KEY,)) -> bytes:
    file = io.BytesIO()
    with encrypting(file, keys) as stream:
        stream.write(content)
    return file.getvalue()


def opened(data: bytes, keys: Keys = (KEY,)) -> bytes:
    return decrypting(io.BytesIO(data), keys).read()


@pytest.mark.parametrize("size", [0, 7, 8, 24, 27])
def test_each_cut_changed_byte_and_added_byte_is_found(size: int) -> None:
    data = sealed(bytes(range(size)))
    assert opened(data) == bytes(range(size))
    changed = [data[:place] + bytes([data[place] ^ 1]) + data[place + 1 :] for place in range(len(data))]
    for damaged in [*changed, *(data[:end] for end in range(len(data))), data + b"\0"]:
        with pytest.raises(InvalidRequest):
            opened(damaged)


@pytest.mark.promise("refused-backups")
def test_chunks_cannot_be_moved_or_taken_from_another_file() -> None:
    data, other = sealed(bytes(20)), sealed(bytes(20))
    head, first, second, last = data[:HEAD], *(data[start : start + CHUNK] for start in range(HEAD, len(data), CHUNK))
    assert len({first[:8], second[:8], other[HEAD : HEAD + 8]}) == 3
    for chunks in ([second, first, last], [first, last], [first, first, last], [other[HEAD:][:CHUNK], second, last]):
        with pytest.raises(InvalidRequest, match="authentication"):
            opened(head + b"".join(chunks))


def test_first_key_encrypts_and_each_decrypts() -> None:
    data = sealed(b"text", (KEY, OTHER_KEY))
    assert opened(data, (OTHER_KEY, KEY)) == b"text"
    with pytest.raises(InvalidRequest, match="another key"):
        opened(data, (OTHER_KEY,))


def test_keys_come_from_a_file_or_the_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "key"
    path.write_text(f"{KEY.hex()}\r\n\n{OTHER_KEY.hex()}")
    monkeypatch.setenv("ZKV_BACKUP_KEY", OTHER_KEY.hex())
    assert (load_keys(str(path)), load_keys(None)) == ((KEY, OTHER_KEY), (OTHER_KEY,))
    for text in ("", "a password", KEY.hex()[1:]):
        monkeypatch.setenv("ZKV_BACKUP_KEY", text)
        with pytest.raises(InvalidRequest, match="64 hex digits"):
            load_keys(None)
