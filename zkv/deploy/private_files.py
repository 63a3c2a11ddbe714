"""Writes files so that nobody sees a part of one, or reads it before it has its owner and mode."""

import os
import shutil
import tempfile
from pathlib import Path

import msgspec

from zkv.storage.disk import Disk


def write_file(path: Path, text: str, mode: int = 0o600, group: str = "") -> bool:
    """Create or replace a file durably, and return whether its text has changed. Raises OSError."""
    is_changed = not path.exists() or path.read_bytes() != text.encode()
    number, temporary = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with open(number, "wb") as file:
            file.write(text.encode())
            file.flush()
            if group:
                shutil.chown(number, group=group)
            os.fchmod(number, mode)
            os.fsync(number)
        os.replace(temporary, path)
    except BaseException:
        Path(temporary).unlink(missing_ok=True)
        raise
    Disk().sync_directory(path.parent)
    return is_changed


def as_json(value: object) -> str:
    """Return the value as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(value)).decode() + "\n"
