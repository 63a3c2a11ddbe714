"""Waits for the thread of a gateway's temporary files."""

from io import BytesIO

from zkv.gateway.threaded_files import ThreadedFile


def wait_for_deletions() -> None:
    """Return when all closed files are deleted: the thread serves this read after them."""
    file = ThreadedFile(BytesIO)
    file.write(b"x")
    file.seek(0)
    assert file.read(1) == b"x"
    file.close()
