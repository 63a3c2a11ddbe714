"""The temporary files of all queries of a gateway, and the part of their space for each user."""

from zkv.core.shares import Shares
from zkv.documents.errors import Code, DocumentError
from zkv.documents.spilling.temporary_files import File
from zkv.gateway.mongo import limits
from zkv.gateway.threaded_files import ThreadedFile
from zkv.net import machine

_ADVICE = "close cursors, or select fewer documents or fields"


class TemporaryFiles:
    """Creates temporary files, and limits them to `bytes_max` together and to a share for each account.

    Bytes are charged before they are written, and given back when the file is closed.
    """

    def __init__(self, bytes_max: int = limits.TEMPORARY_BYTES_MAX) -> None:
        self.shares = Shares(
            lambda: bytes_max, "bytes (--temporary-space) for temporary files", _ADVICE, limits.SHARE_PERCENT_MAX
        )

    @property
    def size(self) -> int:
        """The bytes of all open files."""
        return self.shares.total

    def new_file(self, account: str, *, has_rights: bool = True) -> File:
        """Create a temporary file that is charged to the account. Its `write` raises DocumentError above the limit.

        `has_rights` says that the user may read some documents. Without that, a smaller limit applies.
        """
        return _CountedFile(ThreadedFile(machine.temporary_file), self, account, has_rights=has_rights)

    def take(self, account: str, size: int, *, has_rights: bool) -> None:
        """Charge further bytes to the account. Raises DocumentError above its limit."""
        if not has_rights and self.shares.used(account) + size > limits.TEMPORARY_BYTES_WITHOUT_RIGHTS_MAX:
            most = f"{limits.TEMPORARY_BYTES_WITHOUT_RIGHTS_MAX} bytes (TEMPORARY_BYTES_WITHOUT_RIGHTS_MAX)"
            raise _refusal(f"{account} has no right on documents, so its temporary files can have only {most}")
        if refusal := self.shares.refusal(account, size):
            raise DocumentError(refusal, Code.OutOfDiskSpace)
        self.shares.add(account, size)

    def give_back(self, account: str, size: int) -> None:
        """Stop counting the bytes of a closed file."""
        if size:
            self.shares.add(account, -size)


def _refusal(what: str) -> DocumentError:
    return DocumentError(f"{what}; {_ADVICE}", Code.OutOfDiskSpace)


class _CountedFile:
    """A File that counts its bytes before it writes them."""

    def __init__(self, file: File, files: TemporaryFiles, account: str, *, has_rights: bool) -> None:
        self._file = file
        self._files = files
        self._account = account
        self._has_rights = has_rights
        self._position = self._size = 0

    def seek(self, offset: int, /) -> int:
        self._position = self._file.seek(offset)
        return self._position

    def write(self, content: bytes, /) -> int:
        if (more := self._position + len(content) - self._size) > 0:
            self._files.take(self._account, more, has_rights=self._has_rights)
            self._size += more
        written = self._file.write(content)
        self._position += written
        return written

    def read(self, size: int, /) -> bytes:
        content = self._file.read(size)
        self._position += len(content)
        return content

    def close(self) -> None:
        self._files.give_back(self._account, self._size)
        self._size = 0
        self._file.close()
