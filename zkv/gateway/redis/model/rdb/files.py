"""RDB files: a header, the keys of each database, libraries of functions, and a checksum."""

from collections.abc import Iterable, Iterator
from mmap import mmap
from typing import BinaryIO, Final, NamedTuple

from zkv.gateway.redis.model.rdb import values as v
from zkv.gateway.redis.model.rdb.contents import Content, Items, without_expired
from zkv.gateway.redis.model.rdb.strings import Damaged, Reader, Unsupported, checksum, encode_length, encode_string

FirstKeys = dict[int, tuple[int, bytes]]  # for each version above the usual one, a database and a key that needs it
_HEADER_BYTES, _CHECKSUM_BYTES, _CHECKSUM_VERSION = 9, 8, 5
_METADATA, _SLOT, _MODULE, _IDLE, _FREQUENCY, _NOTE = 243, 244, 247, 248, 249, 250
_SIZES, _EXPIRY_MS, _EXPIRY_S, _DATABASE, _END = 251, 252, 253, 254, 255
_SKIPPED_LENGTHS: Final = {_SLOT: 3, _IDLE: 1, _SIZES: 2}
_PART_BYTES: Final = 1024 * 1024


class Record(NamedTuple):
    """One key with its whole value.

    `content` is None if the key does not exist. It is a `str` with the reason if zkv cannot hold the value.
    `expires_ms` is 0 without a TTL.
    """

    database: int
    key: bytes
    content: Content | str | None
    expires_ms: int = 0

    def at(self, now_ms: int) -> "Record":
        """Return the record without the hash fields that have expired at `now_ms`. If all have, `content` is None.

        The expiry time of the key itself is not checked.
        """
        live = without_expired(self.content, now_ms) if isinstance(self.content, Items) else self.content
        return self if live is self.content else self._replace(content=live)


class Library(NamedTuple):
    """The source text of a library of Lua functions in an RDB file."""

    source: bytes


class ModuleData(NamedTuple):
    """Stands for data that a Redis module has stored outside its keys. The data is skipped; only the name is kept."""

    name: str


def read_file(data: bytes | mmap) -> Iterator[tuple[Record | Library | ModuleData, int]]:
    """Yield the keys, libraries and module data of a file, each with the position at which it ends.

    Raises Damaged. A wrong checksum does so before the first result.
    """
    version = _version(data[:_HEADER_BYTES])
    end = len(data) - (_CHECKSUM_BYTES if version >= _CHECKSUM_VERSION else 0)
    if stated := int.from_bytes(data[end:], "little"):  # 0: the server computes none
        crc = 0
        for start in range(0, end, _PART_BYTES):
            crc = checksum(data[start : min(start + _PART_BYTES, end)], crc)
        if crc != stated:
            raise Damaged("its checksum is wrong, so it is cut off or changed")
    reader = Reader(data, _HEADER_BYTES, end)
    try:
        yield from ((one, reader.at) for one in _read_records(reader, version))
    except Damaged as error:
        raise Damaged(f"{error}, at byte {reader.at}") from None
    if not reader.is_at_end:
        raise Damaged(f"it goes on after its end mark, at byte {reader.at}")


def _version(header: bytes) -> int:
    digits = header.removeprefix(b"REDIS").removeprefix(b"VALKEY")
    if len(header) != _HEADER_BYTES or digits == header or not digits.isdigit():
        raise Damaged("it does not begin as an RDB file")
    if int(digits) not in v.READ_VERSIONS:
        raise Damaged(f"it has RDB version {int(digits)}, and zkv knows those up to Redis 8.8 and Valkey 9")
    return int(digits)


def _read_records(reader: Reader, version: int) -> Iterator[Record | Library | ModuleData]:
    database, expires_ms, has_metadata = 0, 0, False
    while (code := reader.byte()) != _END:
        if code < _METADATA:
            key, content = reader.string(), content_or_reason(reader, code, version)
            yield Record(database, key, "a key with metadata of a module" if has_metadata else content, expires_ms)
            expires_ms, has_metadata = 0, False
        elif code in (_EXPIRY_MS, _EXPIRY_S):
            expires_ms = max(reader.signed() if code == _EXPIRY_MS else reader.signed(4) * 1_000, 1)
        elif code == _DATABASE:
            database = reader.length()
        elif code == v.FUNCTION:
            yield Library(reader.string())
        elif code == _MODULE:
            yield ModuleData(v.skip_module(reader))
        else:
            _skip(reader, code, version)
            has_metadata |= code == _METADATA and version != v.VALKEY_VERSION


def content_or_reason(reader: Reader, code: int, version: int) -> Content | str | None:
    """Read a value. For one that zkv cannot hold, return the reason as a text, as `Record.content` has it."""
    try:
        return v.read_value(reader, code, version)
    except Unsupported as reason:
        return str(reason)


def _skip(reader: Reader, code: int, version: int) -> None:
    if code in _SKIPPED_LENGTHS:
        for _ in range(_SKIPPED_LENGTHS[code]):
            reader.length()
    elif code == _FREQUENCY:
        reader.byte()
    elif code == _NOTE:
        reader.string()
        reader.string()
    elif code == _METADATA and version == v.VALKEY_VERSION:  # in Valkey, this code is a migration with ranges of slots
        reader.string()
        for _ in range(2 * reader.length()):
            reader.length()
    elif code == _METADATA:
        for _ in reader.repeats():
            reader.take(4)
            v.skip_module_data(reader)
    else:
        raise Damaged(f"the record type {code} is unknown")


def write_file(file: BinaryIO, libraries: Iterable[bytes], records: Iterable[Record]) -> FirstKeys:
    """Write an RDB file in the version of Redis 7.2, or a later one if a value needs it.

    `file` must be new, and able to seek. The version is known only after the last record, so a checksum is computed for
    each possible version. Returns the first key that needs each later version.
    """
    headers = {one: b"REDIS%04d" % one for one in (v.VERSION, v.FIELD_TTL_VERSION, v.BORDER_VERSION)}
    crcs = {one: checksum(header) for one, header in headers.items()}
    first_keys: FirstKeys = {}
    file.write(headers[v.VERSION])
    for part in _parts(_encode_records(libraries, records, first_keys)):
        file.write(part)
        crcs = {one: checksum(part, crc) for one, crc in crcs.items()}
    version = max(first_keys, default=v.VERSION)
    file.write(crcs[version].to_bytes(_CHECKSUM_BYTES, "little"))
    file.seek(0)
    file.write(headers[version])
    return first_keys


def _parts(pieces: Iterable[bytes]) -> Iterator[bytes]:
    part = bytearray()
    for some in pieces:
        part += some
        if len(part) >= _PART_BYTES:
            full, part = bytes(part), bytearray()
            yield full
    yield bytes(part)


def _encode_records(libraries: Iterable[bytes], records: Iterable[Record], first_keys: FirstKeys) -> Iterator[bytes]:
    """Yield the bytes of all records, and note in `first_keys` the keys that need a later RDB version."""
    yield from (b"%c%b" % (v.FUNCTION, encode_string(source)) for source in libraries)
    selected = None
    for database, key, content, expires_ms in records:
        assert content is not None
        assert not isinstance(content, str)
        if database != selected:
            selected = database
            yield b"%c%b" % (_DATABASE, encode_length(database))
        if expires_ms:
            yield b"%c%b" % (_EXPIRY_MS, expires_ms.to_bytes(8, "little"))
        if (version := v.first_version(content)) > v.VERSION:
            first_keys.setdefault(version, (database, key))
        yield v.type_of(content) + encode_string(key)
        yield from v.encode_value(content)
    yield b"%c" % _END
