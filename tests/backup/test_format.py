"""The file format of backups: what is written is read again, and every damage is found."""

import io
import zlib
from itertools import chain, pairwise
from pathlib import Path
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import msgpack
from msgspec.structs import replace

from zkv.backup.format import (
    ArchivedRow,
    ArchivedTable,
    ArchiveWriter,
    Header,
    LargePart,
    TenantHeader,
    extended_header,
    read_archive,
)
from zkv.cli.file_progress import writing
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import InvalidRequest

TABLES = (
    ArchivedTable("default", Partitioner.HASH, 0, b"", 12, ()),
    ArchivedTable("shop", Partitioner.RANGE, 3, b"/", 0, (b"m",)),
)
HEADER = Header(1_800_000_000, 42, TABLES)
PIECES = (
    (0, (ArchivedRow(b"a", b"1", 7, 0), ArchivedRow(b"b", b"", 42, 1_500))),
    (1, (ArchivedRow(b"\xff", b"\0" * 300, 1, 0),)),
)


def archive() -> bytes:
    file = io.BytesIO()
    writer = ArchiveWriter(file, HEADER)
    for table, rows in PIECES:
        writer.write(table, rows)
    writer.close()
    return file.getvalue()


def read(data: bytes) -> list[tuple[int, tuple[ArchivedRow, ...]]]:
    header, pieces = read_archive(io.BytesIO(data))
    assert header == HEADER
    return [(piece.table, piece.rows) for piece in pieces]


def test_archive_returns_tables_and_rows() -> None:
    assert read(archive()) == list(PIECES)


@pytest.mark.rule(28)
@pytest.mark.parametrize(("finished", "version"), [(0, b"3"), (PROTOCOL_VERSION, b"4")])
@pytest.mark.parametrize(
    ("header", "fields"),
    [
        (HEADER, 5),
        (extended_header(HEADER, (), {"hot_ms": 1}), 6),
        (TenantHeader(1, 0, TABLES, app="a", tenant="t"), 7),
    ],
    ids=["plain", "settings", "tenant"],
)
def test_backup_has_the_last_releases_form_until_the_finish(
    header: Header, fields: int, finished: int, version: bytes
) -> None:
    file, header = io.BytesIO(), replace(header, finished=finished)
    ArchiveWriter(file, header).close()
    magic, _, pieces = file.getvalue().partition(b"\n")
    stored = msgpack.decode(zlib.decompressobj().decompress(pieces[8:]))
    assert (magic, len(stored)) == (b"zkv backup " + version, fields + 2 * bool(finished))
    assert read_archive(io.BytesIO(file.getvalue()))[0] == header


@given(st.integers(0, len(archive()) - 1))
@settings(max_examples=60, deadline=None, derandomize=True)
def test_cut_archive_is_refused(size: int) -> None:
    with pytest.raises(InvalidRequest):
        read(archive()[:size])


@given(st.integers(0, len(archive()) - 1), st.integers(1, 255))
@settings(max_examples=60, deadline=None, derandomize=True)
def test_changed_byte_is_found(place: int, change: int) -> None:
    data = bytearray(archive())
    data[place] ^= change
    with pytest.raises(InvalidRequest):
        read(bytes(data))


def test_missing_piece_is_found() -> None:
    whole = archive()
    starts = [len(b"zkv backup 3\n")]
    while starts[-1] < len(whole):
        starts.append(starts[-1] + 8 + int.from_bytes(whole[starts[-1] : starts[-1] + 4], "big"))
    pieces = [whole[first:last] for first, last in pairwise(starts)]
    assert len(pieces) == 4
    shortened = whole[: starts[0]] + bytes(chain(pieces[0], pieces[2], pieces[3]))
    with pytest.raises(InvalidRequest, match="piece 2 has another checksum"):
        read(shortened)


def test_other_file_is_named() -> None:
    with pytest.raises(InvalidRequest, match="not a backup"):
        read(b"key\tvalue\n" * 100)
    with pytest.raises(InvalidRequest, match="another format version"):
        read(archive().replace(b"backup 3", b"backup 5"))


def test_error_for_a_missing_folder_names_the_file_as_given(tmp_path: Path) -> None:
    path = str(tmp_path / "no-such-folder" / "monday.zkv")
    with pytest.raises(FileNotFoundError) as raised, writing(path):
        pass
    assert raised.value.filename == path


@pytest.mark.parametrize("starts", [(0, 2, 4), (0, 4), (0, 2), (2, 4), (0, 2, 2, 4)])
def test_large_value_needs_all_its_parts(starts: tuple[int, ...]) -> None:
    file, parts = io.BytesIO(), [LargePart(0, ArchivedRow(b"a", b"xy", 7, 0), start, 6) for start in starts]
    writer = ArchiveWriter(file, HEADER)
    for part in parts:
        writer.write_part(part)
    writer.close()
    _, contents = read_archive(io.BytesIO(file.getvalue()))
    if starts == (0, 2, 4):
        assert list(contents) == parts
    else:
        with pytest.raises(InvalidRequest, match="do not fit"):
            list(contents)


def test_large_and_small_pieces_keep_their_order_and_few_wait_in_memory() -> None:
    file = io.BytesIO()
    writer = ArchiveWriter(file, HEADER)
    pieces = [(ArchivedRow(b"%d" % n, Random(n).randbytes(100_000 if n % 2 else 1), n, 0),) for n in range(20)]
    for rows in pieces:
        writer.write(0, rows)
    assert file.tell() > 800_000
    writer.close()
    file.seek(0)
    assert [piece.rows for piece in read_archive(file)[1]] == pieces


@pytest.mark.parametrize("order", [1, -1])
def test_zlib_and_isal_read_the_backups_of_each_other(monkeypatch: pytest.MonkeyPatch, order: int) -> None:
    writing, reading = [zlib, pytest.importorskip("isal.isal_zlib")][::order]
    file, rows = io.BytesIO(), (ArchivedRow(b"k", Random(1).randbytes(100_000).hex().encode(), 1, 0),)
    monkeypatch.setattr("zkv.backup.format._codec", writing)
    writer = ArchiveWriter(file, HEADER)
    writer.write(0, rows)
    writer.close()
    assert file.tell() < 160_000
    file.seek(0)
    monkeypatch.setattr("zkv.backup.format._codec", reading)
    assert [piece.rows for piece in read_archive(file)[1]] == [rows]
