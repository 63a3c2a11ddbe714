"""The file format of backups.

A file begins with MAGIC. Then come pieces: the length and the checksum (4 bytes each, big-endian), then one message in
msgpack, compressed by zlib. The checksum is a CRC-32 that continues from the piece before. So a missing, doubled or
moved piece is found, too. The first message is the Header, the last one the End. All others have rows.

A large value is a sequence of `LargePart`. The backup of a single tenant begins with a TenantHeader. Files of the
versions 1 and 2 have a subset of these messages, so they are read in the same way. Version 4 adds `Header.finished` and
`Header.origin`. It is written only after `zkv upgrade finish`, because the last release refuses it.

If _HAS_SIZES follows the compressed Header within its piece, each later piece ends with a PieceSize. A check of the
backup then need not decompress the rows. The tuned settings can follow _HAS_SIZES, as a map in msgpack.

A segment (`points.segment`), and each file of a backup in parts (`parts`), has a *preface* before all this: another
magic, the length and the CRC-32 of a value (4 bytes each), and that value in msgpack.
"""

import os
import zlib
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from struct import Struct
from typing import Annotated, BinaryIO, Final, NamedTuple, cast

import msgspec
from msgspec import Meta
from msgspec.structs import astuple, replace

from zkv import limits
from zkv.core.access.rules import AnyUser, Role
from zkv.core.message import Message
from zkv.core.protocol.new_forms import BACKUPS
from zkv.core.protocol.quotas import Quota
from zkv.core.shard.commands import Bound, Count, Key, Value
from zkv.core.shard.key_layout import ROW_HEADER_BYTES
from zkv.core.shardmap.messages import Name, Partitioner
from zkv.errors import InvalidRequest

MAGIC: Final = b"zkv backup 4\n"
_UNFINISHED_MAGIC: Final = b"zkv backup 3\n"
READABLE_MAGICS: Final = (b"zkv backup 1\n", b"zkv backup 2\n", _UNFINISHED_MAGIC, MAGIC)
HEAD_MAGIC: Final = b"zkv backup P\n"  # the last release refuses it as another version
PART_MAGIC: Final = b"zkv partial 1"
_NAME: Final = b"zkv backup "
_LEVEL: Final = 1  # of zlib; higher ones are several times slower
_SAMPLE_BYTES: Final = 32 * 1024  # show whether to compress the rest, which takes most of the time of a backup
_WORTH: Final = 0.9  # the size after compression above which a piece is stored as it is
_THREADS: Final = 2  # that compress; more would wait for the thread that reads the rows
_WAITING_MAX: Final = 2 * _THREADS  # pieces in memory
_FIELD_BYTES: Final = 4
_PIECE_BYTES_MAX: Final = 16 * 1024 * 1024  # before and after compression
_PREFACE_BYTES_MAX: Final = 64 * 1024 * 1024
_END_BYTES_MAX: Final = 128  # of the last piece with its length and checksum
_HAS_SIZES: Final = b"sizes"
_SIZE: Final = Struct(">III")
_ADVICE: Final = "use another backup"


class ArchivedTable(Message, frozen=True, gc=False):
    """A table in a backup, with the options that a restore needs to create it again.

    `replicas` is 0 if the number of replicas grows with the cluster. A hash table has its number of `shards`. A range
    table has `splits` instead: the first key of each shard but the first.
    """

    name: Name
    partitioner: Partitioner
    replicas: Annotated[int, Meta(ge=0, le=limits.REPLICAS_MAX)]
    delimiter: Annotated[bytes, Meta(max_length=1)]
    shards: Annotated[int, Meta(ge=0, le=limits.SHARDS_PER_TABLE_MAX)]
    splits: tuple[Bound, ...]


class ArchivedAccess(Message, frozen=True, gc=False):
    """The users and roles that a backup's header saves. Each user comes with the verifiers of its password."""

    users: tuple[AnyUser, ...] = ()
    roles: tuple[Role, ...] = ()


class Origin(Message, frozen=True, gc=False):
    """The id of the saved cluster, and the time of day by its clock right after the snapshot. 0 means unknown.

    A point with `has_users` has all users of the cluster, even if there are none.
    """

    cluster: int = 0
    time_ms: int = 0
    has_users: bool = False


class _Finished(Message, kw_only=True, frozen=True, gc=False):
    """As keywords, these fields are the last ones of each kind of header. Version 3 lacks them."""

    finished: int = 0
    origin: Origin = Origin()


class Header(_Finished, tag=1, frozen=True, gc=False):
    """The first message of a backup, which lists its tables and users.

    `created_s` is the time of the backup in seconds since 1970. `newest` is an upper bound for the versions of all rows
    at that time. `finished` is the finished protocol of the cluster, so the rows can have the `new_forms` up to it.
    """

    created_s: int
    newest: Count
    tables: tuple[ArchivedTable, ...]
    access: ArchivedAccess = ArchivedAccess()


class HeaderWithQuotas(Header, tag=9, frozen=True, gc=False):
    """The header of a backup that also has quotas."""

    quotas: tuple[Quota, ...] = ()


class HeaderWithSettings(HeaderWithQuotas, frozen=True, gc=False):
    """A header with the settings of `zkv tune`. A file has them after a HeaderWithQuotas, in the same piece."""

    settings: dict[str, int] = msgspec.field(default_factory=dict)


class TenantHeader(Header, tag=10, frozen=True, gc=False):
    """The header of a backup whose table `documents` has only the rows of one tenant. It is no backup of that table."""

    app: str = ""
    tenant: str = ""


def extended_header(header: Header, quotas: tuple[Quota, ...], settings: dict[str, int]) -> Header:
    """Return a header that has the tables and users of `header`, and these quotas and settings."""
    common = (header.created_s, header.newest, header.tables, header.access)
    return HeaderWithSettings(*common, quotas, settings, finished=header.finished, origin=header.origin)


class ArchivedRow(Message, frozen=True, gc=False):
    """A row in a backup. `ttl_ms` is the time that the row had left when it was saved, or 0 if it has no TTL."""

    key: Key
    value: Value
    version: Count
    ttl_ms: Annotated[int, Meta(ge=0, le=limits.TTL_MS_MAX)]


class Rows(Message, tag=2, frozen=True, gc=False):
    """A piece of a backup with some rows of one table. `table` is the index of that table in `Header.tables`."""

    table: Annotated[int, Meta(ge=0)]
    rows: tuple[ArchivedRow, ...]


class End(Message, tag=3, frozen=True, gc=False):
    """The last message of a backup, which shows that the file is complete. `rows` is the number of all its rows."""

    rows: Count


class EndWithTenants(End, tag=11, frozen=True, gc=False):
    """Another form of End, which stored backups with tenants can have. It is only read."""


class LargePart(Message, tag=4, frozen=True, gc=False):
    """A part of a value that is too large for one piece. The parts of a value follow each other directly in the file.

    `row.value` has the bytes from the offset `start` on. `size` is the length of the whole value.
    """

    table: Annotated[int, Meta(ge=0)]
    row: ArchivedRow
    start: Count
    size: Annotated[int, Meta(ge=1, le=limits.LARGE_VALUE_BYTES_MAX)]

    @property
    def is_last(self) -> bool:
        """Whether this is the last part of its value."""
        return self.start + len(self.row.value) == self.size


class PieceSize(NamedTuple):
    """Stands for a piece of Rows: the index of its table, its number of rows, and its `bytes_in`.

    The other pieces end with zeros instead.
    """

    table: int
    rows: int
    size: int


Content = Rows | LargePart
NeedsRows = Callable[[ArchivedTable], bool]
# isal has the format of zlib and is faster, but not every platform has its wheel.
_codec = import_module("isal.isal_zlib") if find_spec("isal") else zlib
_encode = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[Header | Content | End] = msgspec.msgpack.Decoder(
    Header | HeaderWithQuotas | TenantHeader | Content | End | EndWithTenants
)


class ArchiveWriter:
    """Writes one backup to a stream, piece by piece. The backup is complete only after `close`.

    Threads compress the large pieces while the caller reads further rows. Only the caller's thread writes the stream.
    `size` is the number of bytes in the pieces so far, before their compression.
    """

    def __init__(self, file: BinaryIO, header: Header) -> None:
        self.rows = self.size = 0
        self._file = file
        self._checksum = 0
        self._threads = ThreadPoolExecutor(_THREADS, "zkv-compress")
        self._waiting: deque[Future[bytes]] = deque()
        suffix = _HAS_SIZES
        if isinstance(header, HeaderWithSettings):
            suffix += _encode(header.settings)
            common = (header.created_s, header.newest, header.tables, header.access)
            header = HeaderWithQuotas(*common, header.quotas, finished=header.finished, origin=header.origin)
        is_new = BACKUPS.is_allowed(header.finished)
        file.write(MAGIC if is_new else _UNFINISHED_MAGIC)
        fields = header if is_new else (header.__struct_config__.tag, *astuple(header)[:-2])
        self._store(_compressed(_encode(fields)) + suffix)

    def write(self, table: int, rows: tuple[ArchivedRow, ...]) -> None:
        """Write one piece with rows of the table that has the index `table` in the header."""
        self._write(Rows(table, rows))
        self.rows += len(rows)

    def write_part(self, part: LargePart) -> None:
        """Write the next part of a large value as one piece. The value counts in `rows` at its last part."""
        self._write(part)
        self.rows += part.is_last

    def write_piece(self, piece: Content) -> None:
        """Write a piece of either kind."""
        self.write_part(piece) if isinstance(piece, LargePart) else self.write(piece.table, piece.rows)

    def close(self) -> None:
        """Complete the backup by writing its End, and flush the stream, which stays open."""
        self._write(End(self.rows))
        self._store_waiting(0)
        self._threads.shutdown()
        self._file.flush()

    def _write(self, message: Content | End) -> None:
        data, suffix = _encode(message), _suffix(message)
        self.size += len(data)
        if len(data) < _SAMPLE_BYTES and not self._waiting:
            self._store(_compressed(data) + suffix)
        else:
            self._waiting.append(self._threads.submit(lambda: _compressed(data) + suffix))
            self._store_waiting(_WAITING_MAX)

    def _store_waiting(self, left: int) -> None:
        while len(self._waiting) > left:
            self._store(self._waiting.popleft().result())

    def _store(self, piece: bytes) -> None:
        self._checksum = _codec.crc32(piece, self._checksum)
        self._file.write(len(piece).to_bytes(_FIELD_BYTES, "big") + self._checksum.to_bytes(_FIELD_BYTES, "big"))
        self._file.write(piece)


def _suffix(message: Content | End) -> bytes:
    if isinstance(message, Rows):
        return _SIZE.pack(message.table, len(message.rows), bytes_in(message))
    return bytes(_SIZE.size)


def _compressed(data: bytes) -> bytes:
    sample = data[:_SAMPLE_BYTES]
    is_compressible = len(data) < _SAMPLE_BYTES or len(_codec.compress(sample, _LEVEL)) < _WORTH * _SAMPLE_BYTES
    return bytes(_codec.compress(data, _LEVEL)) if is_compressible else zlib.compress(data, zlib.Z_NO_COMPRESSION)


def write_preface(file: BinaryIO, magic: bytes, value: object) -> None:
    """Write the magic and the value that precede the backup in a file."""
    data = _encode(value)
    file.write(magic + len(data).to_bytes(_FIELD_BYTES, "big") + zlib.crc32(data).to_bytes(_FIELD_BYTES, "big") + data)


def read_preface[T](file: BinaryIO, kind: type[T]) -> T | None:
    """Read the value that follows the magic of a preface. Returns None if it is damaged."""
    size, checksum = [int.from_bytes(file.read(_FIELD_BYTES), "big") for _ in range(2)]
    data = file.read(min(size, _PREFACE_BYTES_MAX))
    with suppress(ValueError):
        return msgspec.msgpack.decode(data, type=kind) if zlib.crc32(data) == checksum else None
    return None


def read_archive(file: BinaryIO) -> tuple[Header, Iterator[Content]]:
    """Read the header of a backup, and return it with an iterator over the pieces that have rows.

    This call and the iterator raise InvalidRequest if the file is damaged or incomplete. So an iterator that ends
    without an error has verified the whole backup.
    """
    header, pieces = skim_archive(file, lambda table: True)
    return header, cast(Iterator[Content], pieces)


def skim_archive(
    file: BinaryIO, needs_rows: NeedsRows, magic: bytes = b""
) -> tuple[Header, Iterator[Content | PieceSize]]:
    """As `read_archive`, but a piece whose rows are not needed can be a PieceSize. Its checksum is still verified.

    `magic` has the first bytes of the file, if the caller has read them.
    """
    magic = magic or file.read(len(MAGIC))
    if magic in (HEAD_MAGIC, PART_MAGIC):
        advice = "give the path or URL of its file NAME.zkv, beside which NAME.parts/ must be"
        raise InvalidRequest("the backup consists of parts, and this is only one of its files", advice=advice)
    if magic not in READABLE_MAGICS:
        is_other = magic.startswith(_NAME)
        what = "the backup has another format version" if is_other else "the file is not a backup of zkv"
        advice = (
            "restore it with the version of zkv that has written it"
            if is_other
            else "give a file that `zkv backup` has written"
        )
        raise InvalidRequest(what, advice=advice)
    messages = _messages(file, needs_rows)
    header = next(messages)
    if not isinstance(header, Header):
        raise InvalidRequest("the backup is damaged: it does not begin with its tables", advice=_ADVICE)
    return header, _rows(header, messages)


def check_end(file: BinaryIO) -> None:
    """Raise InvalidRequest unless a seekable file ends with an End. Only its last bytes are read."""
    file.seek(max(0, file.seek(0, os.SEEK_END) - _END_BYTES_MAX))
    tail = file.read()
    for start in range(2 * _FIELD_BYTES, len(tail)):
        size = int.from_bytes(tail[start - 2 * _FIELD_BYTES : start - _FIELD_BYTES], "big")
        with suppress(InvalidRequest):
            if size == len(tail) - start and isinstance(_decoded(tail[start:], 0), End):
                return
    raise InvalidRequest("the backup is incomplete: the file lacks its last piece", advice=_ADVICE)


def rows_in(content: Content | PieceSize) -> int:
    """Return the number of rows in a piece. A large value counts as one row, at its last part."""
    if isinstance(content, PieceSize):
        return content.rows
    return len(content.rows) if isinstance(content, Rows) else int(content.is_last)


def with_keys(piece: Content, new_key: Callable[[bytes], bytes | None]) -> Content:
    """Return the piece with the keys that `new_key` gives its rows, and without the rows for which it gives None."""
    old = piece.rows if isinstance(piece, Rows) else [piece.row]
    rows = [replace(row, key=key) for row in old if (key := new_key(row.key)) is not None]
    return replace(piece, row=rows[0]) if isinstance(piece, LargePart) and rows else Rows(piece.table, tuple(rows))


def bytes_in(content: Content | PieceSize) -> int:
    """Return a lower bound of the bytes that a quota counts for a piece."""
    if isinstance(content, PieceSize):
        return content.size
    if isinstance(content, LargePart):
        return len(content.row.value)
    return sum([len(row.key) + len(row.value) for row in content.rows]) + ROW_HEADER_BYTES * len(content.rows)


def _rows(header: Header, messages: Iterator[Header | Content | PieceSize | End]) -> Iterator[Content | PieceSize]:
    count, open_part = 0, None
    for message in messages:
        if isinstance(message, End) and message.rows == count and open_part is None:
            return
        if isinstance(message, Header | End) or message.table >= len(header.tables) or not _follows(open_part, message):
            raise InvalidRequest("the backup is damaged: its pieces do not fit together", advice=_ADVICE)
        count += rows_in(message)
        open_part = message if isinstance(message, LargePart) and not message.is_last else None
        yield message


def _follows(before: LargePart | None, content: Content | PieceSize) -> bool:
    """Return whether the piece `content` may come next.

    `before` is the previous part of an unfinished large value, which `content` must continue. If it is None, `content`
    must have ordinary rows or begin a large value.
    """
    if not isinstance(content, LargePart):
        return before is None
    if before is None:
        return content.start == 0
    expected = (before.table, before.row.key, before.start + len(before.row.value), before.size)
    return (content.table, content.row.key, content.start, content.size) == expected


def _messages(file: BinaryIO, needs_rows: NeedsRows) -> Iterator[Header | Content | PieceSize | End]:
    """Yield all messages of a file. Raises InvalidRequest if the file is cut or damaged, or continues after the End."""
    checksum, number = 0, 0
    skipped: set[int] = set()  # indexes of tables
    while True:
        number += 1
        frame = file.read(2 * _FIELD_BYTES)
        size = int.from_bytes(frame[:_FIELD_BYTES], "big")
        piece = file.read(size) if size <= _PIECE_BYTES_MAX else b""
        if len(frame) < 2 * _FIELD_BYTES or (len(piece) < size <= _PIECE_BYTES_MAX):
            raise InvalidRequest(f"the backup is incomplete: the file ends in piece {number}", advice=_ADVICE)
        checksum = _codec.crc32(piece, checksum)
        if checksum != int.from_bytes(frame[_FIELD_BYTES:], "big"):
            raise InvalidRequest(f"the backup is damaged: piece {number} has another checksum", advice=_ADVICE)
        if skipped and len(piece) > _SIZE.size:
            stated = PieceSize(*_SIZE.unpack(piece[-_SIZE.size :]))
            if stated.rows and stated.table in skipped:
                yield stated
                continue
        message = _decoded(piece, number)
        if isinstance(message, Header) and (suffix := _after_message(piece)).startswith(_HAS_SIZES):
            message = _with_settings(message, suffix.removeprefix(_HAS_SIZES))
            skipped = {place for place, table in enumerate(message.tables) if not needs_rows(table)}
        if isinstance(message, End) and file.read(1):
            raise InvalidRequest("the backup is damaged: other bytes follow its last piece", advice=_ADVICE)
        yield message


def _with_settings(header: Header, encoded: bytes) -> Header:
    if not encoded:
        return header
    try:
        settings = msgspec.msgpack.decode(encoded, type=dict[str, int])
    except ValueError as error:
        raise InvalidRequest(f"the backup is damaged: its settings: {error}", advice=_ADVICE) from error
    return extended_header(header, header.quotas if isinstance(header, HeaderWithQuotas) else (), settings)


def _after_message(piece: bytes) -> bytes:
    stream = zlib.decompressobj()
    stream.decompress(piece, _PIECE_BYTES_MAX)
    return stream.unused_data


def _decoded(piece: bytes, number: int) -> Header | Content | End:
    try:
        return _decoder.decode(_codec.decompressobj().decompress(piece, _PIECE_BYTES_MAX))
    except (_codec.error, ValueError) as error:
        raise InvalidRequest(f"the backup is damaged: piece {number}: {error}", advice=_ADVICE) from error
