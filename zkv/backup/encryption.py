"""Authenticated encryption of a stream, by AES-256-GCM in chunks (the STREAM construction).

A file has MAGIC, a random salt, a key check and the chunks. HKDF-SHA256 derives the file's own key and the key check
from the user's key and the salt. The nonce of a chunk is its number and whether it is the last one, which is the only
short one. So a changed, moved or missing chunk, a cut and appended bytes are all found.
"""

import io
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from hmac import compare_digest
from pathlib import Path
from secrets import token_bytes
from typing import TYPE_CHECKING, Any, BinaryIO, Final, cast

from zkv.errors import InvalidRequest

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

MAGIC: Final = b"zkv backup E\n"  # the letter takes the place of the version of an unencrypted backup
KEY_VARIABLE: Final = "ZKV_BACKUP_KEY"
CHUNK_BYTES = 256 * 1024  # before encryption; a part of the format
_KEY_BYTES: Final = 32
_SALT_BYTES: Final = 32
_CHECK_BYTES: Final = 16
_TAG_BYTES: Final = 16
_KEY_FILE_BYTES_MAX: Final = 64 * 1024
_ADVICE: Final = "use another backup"

Keys = Sequence[bytes]  # the first one encrypts, and each one decrypts; none: no encryption


class WrongKey(InvalidRequest):
    """The given keys do not fit a file: it needs a key, another one, or none. Another backup would not help."""


def new_key() -> str:
    """Return a random encryption key in hexadecimal digits, as a line of a key file has it."""
    return token_bytes(_KEY_BYTES).hex()


def load_keys(path: str | None) -> Keys:
    """Read the encryption keys from the file at `path`, or without a path from the variable KEY_VARIABLE.

    Returns no keys if neither is given. Raises InvalidRequest if the file or variable is empty or has anything but
    keys.
    """
    if path is not None:
        with Path(path).open("rb") as file:
            text = file.read(_KEY_FILE_BYTES_MAX).decode(errors="replace")
    elif KEY_VARIABLE in os.environ:
        text = os.environ[KEY_VARIABLE]
    else:
        return ()
    lines = text.split()
    if not lines or not all(re.fullmatch("[0-9a-fA-F]{64}", line) for line in lines):
        what = f"{KEY_VARIABLE if path is None else path} is not an encryption key: each line must be 64 hex digits"
        raise InvalidRequest(what, advice="`zkv backups key FILE` writes one")
    return tuple(map(bytes.fromhex, lines))


@contextmanager
def encrypting(file: BinaryIO, keys: Keys) -> Iterator[BinaryIO]:
    """Provide a stream that encrypts into `file`, or `file` itself if there are no keys.

    If the block raises an error, the last chunk is not written, so that a reader refuses the file as incomplete.
    """
    if not keys:
        yield file
        return
    writer = _Encrypter(file, keys[0])
    yield cast(BinaryIO, writer)
    writer.finish()


def is_encrypted(file: BinaryIO) -> bool:
    """Return whether a seekable file begins with the MAGIC of encrypted backups.

    This reads from the start of the file, and leaves its position behind those first bytes.
    """
    file.seek(0)
    return file.read(len(MAGIC)) == MAGIC


def decrypting(file: BinaryIO, keys: Keys) -> BinaryIO:
    """Return a stream with the decrypted content of a seekable file, or without keys the rewound file itself.

    This call and each read raise InvalidRequest for a missing or wrong key, or a damaged file. With a key, an
    unencrypted file is refused too: otherwise, write access to the storage would suffice to forge a backup.
    """
    _check_magic(file, keys)
    if not keys:
        file.seek(0)
        return file
    return io.BufferedReader(_Decrypter(file, _cipher_of(file, keys)))


def check_last_chunk(file: BinaryIO, keys: Keys) -> None:
    """Raise InvalidRequest unless one of the keys authenticates the end of a seekable file. No other chunk is read."""
    _check_magic(file, keys)
    cipher, start, sealed_bytes = _cipher_of(file, keys), file.tell(), CHUNK_BYTES + _TAG_BYTES
    chunks = (file.seek(0, os.SEEK_END) - start) // sealed_bytes
    file.seek(start + chunks * sealed_bytes)
    _Decrypter(file, cipher, chunks).readall()


def _check_magic(file: BinaryIO, keys: Keys) -> None:
    has_magic = is_encrypted(file)
    if has_magic and not keys:
        raise WrongKey("the backup is encrypted", advice=f"give its key by --encryption-key or {KEY_VARIABLE}")
    if keys and not has_magic:
        what = "the file is not an encrypted backup, so the key cannot authenticate it"
        raise WrongKey(what, advice="if it was saved without a key, give none")


def _cipher_of(file: BinaryIO, keys: Keys) -> "AESGCM":
    salt, check = file.read(_SALT_BYTES), file.read(_CHECK_BYTES)
    if len(check) < _CHECK_BYTES:
        raise InvalidRequest("the backup is incomplete: the file ends before its first chunk", advice=_ADVICE)
    for cipher, expected in [_derived(key, salt) for key in keys]:
        if compare_digest(check, expected):
            return cipher
    what = "the backup was encrypted with another key, or its first bytes are damaged"
    raise WrongKey(what, advice="give the key with which it was saved")


def _derived(key: bytes, salt: bytes) -> tuple["AESGCM", bytes]:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

    material = HKDF(SHA256(), _KEY_BYTES + _CHECK_BYTES, salt, MAGIC).derive(key)
    return AESGCM(material[:_KEY_BYTES]), material[_KEY_BYTES:]


def _nonce(number: int, *, is_last: bool) -> bytes:
    return number.to_bytes(11, "big") + bytes([is_last])


class _Encrypter(io.RawIOBase):
    def __init__(self, file: BinaryIO, key: bytes) -> None:
        salt = token_bytes(_SALT_BYTES)
        self._file = file
        self._cipher, check = _derived(key, salt)
        self._pending = bytearray()
        self._chunks = 0
        file.write(MAGIC + salt + check)

    def writable(self) -> bool:
        return True

    def write(self, data: Any, /) -> int:
        self._pending += data
        while len(self._pending) >= CHUNK_BYTES:
            self._write_chunk(is_last=False)
        return len(data)

    def finish(self) -> None:
        self._write_chunk(is_last=True)
        self._file.flush()

    def _write_chunk(self, *, is_last: bool) -> None:
        chunk = bytes(self._pending[:CHUNK_BYTES])
        del self._pending[:CHUNK_BYTES]
        self._file.write(self._cipher.encrypt(_nonce(self._chunks, is_last=is_last), chunk, None))
        self._chunks += 1


class _Decrypter(io.RawIOBase):
    def __init__(self, file: BinaryIO, cipher: "AESGCM", skipped_chunks: int = 0) -> None:
        self._file = file
        self._cipher = cipher
        self._unread = memoryview(b"")
        self._chunks = skipped_chunks
        self._has_ended = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any, /) -> int:
        if not self._unread and not self._has_ended:
            self._read_chunk()
        count = min(len(buffer), len(self._unread))
        buffer[:count] = self._unread[:count]
        self._unread = self._unread[count:]
        return count

    def _read_chunk(self) -> None:
        from cryptography.exceptions import InvalidTag

        sealed = self._file.read(CHUNK_BYTES + _TAG_BYTES)
        is_last = len(sealed) < CHUNK_BYTES + _TAG_BYTES
        try:
            self._unread = memoryview(self._cipher.decrypt(_nonce(self._chunks, is_last=is_last), sealed, None))
        except InvalidTag:
            fault = "incomplete or damaged" if is_last else "damaged"
            what = f"the backup is {fault}: chunk {self._chunks + 1} fails its authentication"
            raise InvalidRequest(what, advice=_ADVICE) from None
        self._chunks += 1
        self._has_ended = is_last
