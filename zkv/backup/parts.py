"""The files of a backup that consists of parts (rule 122). `format` describes the preface and the rest of each file.

The *head* has the name of the backup, and is written last. It has HEAD_MAGIC, the list of the parts as its preface, and
then a backup without rows. Each *part* has PART_MAGIC, its own name as its preface, and then a backup with the same
header and some of the rows. No key is in two parts.

The names of the parts have a random id of the run that has saved them. So no name is used twice, and with a key, no
file can pass for another one.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Annotated, BinaryIO, NamedTuple, cast

from msgspec import Meta

from zkv.backup.encryption import WrongKey
from zkv.backup.format import (
    HEAD_MAGIC,
    PART_MAGIC,
    ArchiveWriter,
    Content,
    Header,
    NeedsRows,
    PieceSize,
    read_archive,
    read_preface,
    skim_archive,
    write_preface,
)
from zkv.backup.names import parts_prefix
from zkv.core.message import Message
from zkv.errors import InvalidRequest

Reading = Callable[[str], AbstractContextManager[BinaryIO]]  # see Location


class Part(Message, frozen=True, gc=False):
    """A part in the list of a head: its name within the prefix of the parts, and the bytes of its file."""

    name: Annotated[str, Meta(pattern=r"\A[0-9a-f]+-[0-9]+\.rows\Z")]
    size: int


class Head(NamedTuple):
    """What the head of the backup with the file name `name` says."""

    name: str
    header: Header
    parts: tuple[Part, ...]

    @property
    def sizes(self) -> dict[str, int]:
        """The size of each part, by its name in the location."""
        return {parts_prefix(self.name) + part.name: part.size for part in self.parts}

    def check_sizes(self, listed: dict[str, int]) -> None:
        """Raise InvalidRequest unless a listing has each part with its size."""
        for name, size in self.sizes.items():
            if listed.get(name) != size:
                fault = f"has {listed[name]:,} bytes instead of {size:,}" if name in listed else "is missing"
                raise InvalidRequest(f"the backup is incomplete: its part {name} {fault}", advice=self._advice)

    def skim_part(self, number: int, reading: Reading, needs_rows: NeedsRows) -> Iterator[Content | PieceSize]:
        """Yield the pieces of one part, as `skim_archive` does. A missing or wrong file raises InvalidRequest too."""
        own = self.parts[number].name
        with self._opened(parts_prefix(self.name) + own, reading) as file:
            if file.read(len(PART_MAGIC)) != PART_MAGIC or read_preface(file, str) != own:
                raise InvalidRequest("the file is another one, or its first bytes are damaged")
            yield from skim_archive(file, needs_rows)[1]

    def skim(self, reading: Reading, needs_rows: NeedsRows) -> Iterator[Content | PieceSize]:
        """Yield the pieces of all parts."""
        for number in range(len(self.parts)):
            yield from self.skim_part(number, reading, needs_rows)

    @contextmanager
    def _opened(self, name: str, reading: Reading) -> Iterator[BinaryIO]:
        try:
            with reading(name) as file:
                yield file
        except FileNotFoundError as error:
            what = f"the backup is incomplete: its part {name} is missing"
            raise InvalidRequest(what, advice=self._advice) from error
        except WrongKey as error:  # the key has opened the head
            raise InvalidRequest(f"{name}: the file is not of this backup", advice=self._advice) from error
        except InvalidRequest as error:
            raise InvalidRequest(f"{name}: {error.what}", advice=self._advice) from error

    @property
    def _advice(self) -> str:
        return f"copy {self.name} together with all of {parts_prefix(self.name)}, or use another backup"


def part_name(run: str, number: int) -> str:
    """Return the name of a part within the prefix of the parts. `run` has random hexadecimal digits."""
    return f"{run}-{number:06d}.rows"


def begin_part(file: BinaryIO, name: str) -> None:
    """Write what precedes the header of the part with this `part_name`."""
    write_preface(file, PART_MAGIC, name)


def write_head(file: BinaryIO, head: Head) -> None:
    """Write a complete head."""
    write_preface(file, HEAD_MAGIC, head.parts)
    ArchiveWriter(file, head.header).close()


def read_head(file: BinaryIO, name: str) -> Head:
    """Read and verify a head whose HEAD_MAGIC was just read. Raises InvalidRequest."""
    parts = read_preface(file, tuple[Part, ...])
    if parts is None:
        raise InvalidRequest("the backup is damaged: its list of parts cannot be read", advice="use another backup")
    header, contents = read_archive(file)
    for _ in contents:
        pass
    return Head(name, header, parts)


def head_in(file: BinaryIO, name: str) -> Head | None:
    """Read the head in the stream of a backup, or return None if the backup is a single file."""
    return read_head(file, name) if file.read(len(HEAD_MAGIC)) == HEAD_MAGIC else None


def skim_backup(
    file: BinaryIO, name: str, reading: Reading, needs_rows: NeedsRows
) -> tuple[Header, Iterator[Content | PieceSize]]:
    """Read the backup `name` from its stream, as `skim_archive` does. If it has parts, `reading` opens them."""
    if (magic := file.read(len(HEAD_MAGIC))) != HEAD_MAGIC:
        return skim_archive(file, needs_rows, magic)
    head = read_head(file, name)
    return head.header, head.skim(reading, needs_rows)


def read_backup(file: BinaryIO, name: str, reading: Reading) -> tuple[Header, Iterator[Content]]:
    """As `skim_backup`, with all rows."""
    header, pieces = skim_backup(file, name, reading, lambda table: True)
    return header, cast(Iterator[Content], pieces)
