"""The keys of the records of uploads in the shard metadata."""

from typing import Final

UPLOAD_RECORD: Final = b"L"  # the kind
_PREFIX_BYTES: Final = 16  # with a partition key, it is longer than the key of a session


def record_key(key: bytes, upload: int) -> bytes:
    """The key of the record of an upload that belongs to this partition key."""
    return UPLOAD_RECORD + upload.to_bytes(_PREFIX_BYTES - len(UPLOAD_RECORD), "big") + key


def key_of_upload(record: bytes) -> bytes | None:
    """The partition key to which the record with this key belongs. None: the record is of another kind."""
    return record[_PREFIX_BYTES:] if record.startswith(UPLOAD_RECORD) else None
