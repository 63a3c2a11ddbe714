"""A flipped bit in SQLite's file gives an error and no wrong row."""

import os
import re
import sqlite3
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from random import Random

import pytest

from zkv.errors import StorageError
from zkv.storage import sqlite
from zkv.storage.errors import DamagedRows, EngineWaits
from zkv.storage.sqlite import FILE_NAME, SqliteEngine
from zkv.storage.sqlite_salvage import readable_rows

Rows = dict[bytes, bytes]
KEYS = [b"row%03d" % number + b"." * 60 for number in range(150)]
PAGE_BYTES = 4_096
INNER, LEAF = 2, 10


def fill(path: Path) -> tuple[Rows, bytes]:
    """Return the rows and a file of two trees with inner pages, with overflow pages and the remains of old rows."""
    rng, model = Random(1), {}
    with closing(SqliteEngine(path)) as engine:
        for _ in range(2):
            model |= {key: rng.randbytes(rng.choice([5, 20, 50, 700, 900, 1_100])) for key in rng.sample(KEYS, 80)}
            engine.apply(dict(model))
    return model, (path / FILE_NAME).read_bytes()


def shape_bytes(file: bytes) -> Iterator[int]:
    """Yield the positions of each page's type, number of rows, and pointers to rows and to other pages."""
    yield from range(100)  # the header of the file
    yield from (found.start() - 1 for found in re.finditer(b"CREATE TABLE", file))  # the first page of each tree
    for page in range(2 * PAGE_BYTES, len(file), PAGE_BYTES):
        if file[page] not in (INNER, LEAF):
            continue
        first = page + (12 if file[page] == INNER else 8)
        end = first + 2 * int.from_bytes(file[page + 3 : page + 5])
        yield from [page, page + 3, page + 4, *range(page + 8, end)]
        for pointer in range(first, end, 2) if file[page] == INNER else ():
            row = page + int.from_bytes(file[pointer : pointer + 2])
            yield from range(row, row + 4)


def check_reads(engine: SqliteEngine, model: Rows, rng: Random) -> None:
    for key in KEYS:
        with suppress(DamagedRows):
            assert engine.get(key) == model.get(key)
    for at in range(rng.randrange(3), len(KEYS) - 5, 3):
        reverse = rng.random() < 0.5
        expected = sorted([(key, model[key]) for key in KEYS[at : at + 5] if key in model], reverse=reverse)
        with suppress(DamagedRows):
            assert list(engine.scan(KEYS[at], KEYS[at + 5], reverse=reverse)) == expected


def write(engine: SqliteEngine, model: Rows, rng: Random) -> None:
    for at in rng.sample(range(len(KEYS) - 6), 5):
        engine.delete_range(KEYS[at], KEYS[at + 6])
        for key in KEYS[at : at + 6]:
            model.pop(key, None)
        deleted, *keys = rng.sample(KEYS, 5)
        rows = {key: rng.randbytes(300) for key in keys}
        engine.apply({deleted: None, **rows})
        model.pop(deleted, None)
        model.update(rows)


def check_flip(path: Path, model: Rows, sound: bytes, at: int, rng: Random) -> None:
    """Flip a bit, and then read, write, read again and salvage."""
    model = dict(model)
    for file in path.iterdir():
        file.unlink()
    (path / FILE_NAME).write_bytes(sound[:at] + bytes([sound[at] ^ 1 << rng.randrange(8)]) + sound[at + 1 :])
    with suppress(DamagedRows), closing(SqliteEngine(path)) as engine:
        check_reads(engine, model, rng)
        with suppress(DamagedRows):
            write(engine, model, rng)
        check_reads(engine, model, rng)
    lost: list[tuple[bytes, bytes]] = []
    found = dict(readable_rows(path, lost))
    for key in model.keys() | found.keys():
        assert found.get(key) == model.get(key) or any(start <= key < end for start, end in lost)


@pytest.mark.parametrize("flips", [15, pytest.param(200, marks=pytest.mark.slow)])
def test_damaged_key_misleads_no_read_or_write(tmp_path: Path, flips: int) -> None:
    (model, sound), rng = fill(tmp_path), Random(flips)
    for key in rng.choices(list(model), k=flips):
        check_flip(tmp_path, model, sound, sound.rindex(key + model[key][:5]) + rng.randrange(-4, 6), rng)


@pytest.mark.parametrize("flips", [15, pytest.param(300, marks=pytest.mark.slow)])
def test_damaged_shape_gives_no_wrong_row(tmp_path: Path, flips: int) -> None:
    (model, sound), rng = fill(tmp_path), Random(flips)
    for at in rng.sample(list(shape_bytes(sound)), flips):
        check_flip(tmp_path, model, sound, at, rng)


@pytest.mark.slow
def test_flips_anywhere_give_no_wrong_row(tmp_path: Path) -> None:
    (model, sound), rng = fill(tmp_path), Random(1)
    for at in rng.sample(range(len(sound)), 100):
        check_flip(tmp_path, model, sound, at, rng)


@pytest.mark.slow
def test_damaged_schema_is_damage_and_no_empty_table(tmp_path: Path) -> None:
    (model, sound), rng = fill(tmp_path), Random(1)
    for at in [104] * 20 + list(range(PAGE_BYTES - 230, PAGE_BYTES)):  # 104: the number of tables
        check_flip(tmp_path, model, sound, at, rng)


def change(path: Path, script: str) -> None:
    with closing(sqlite3.connect(path / FILE_NAME)) as connection:
        connection.executescript(script)


@pytest.mark.parametrize("statement", ["DELETE FROM rows", "DELETE FROM checksums", "UPDATE checksums SET crc = 1"])
def test_each_difference_of_the_tables_is_a_lost_key(tmp_path: Path, statement: str) -> None:
    with closing(SqliteEngine(tmp_path)) as engine:
        engine.apply(dict.fromkeys([b"a", b"b", b"c"], b""))
    change(tmp_path, f"{statement} WHERE key = x'62'")
    with closing(SqliteEngine(tmp_path)) as engine:
        for call in (
            lambda: engine.get(b"b"),
            lambda: list(engine.scan(b"a", b"z")),
            lambda: engine.apply({b"b": b""}),
        ):
            with pytest.raises(DamagedRows, match="differ"):
                call()
    lost: list[tuple[bytes, bytes]] = []
    assert list(readable_rows(tmp_path, lost)) == [(b"a", b""), (b"c", b"")]
    assert lost == [(b"a\0", b"c")]


@pytest.mark.parametrize("may_write", [True, False])
def test_header_that_forbids_writes_is_damage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, may_write: bool) -> None:
    model, sound = fill(tmp_path)
    (tmp_path / FILE_NAME).write_bytes(sound[:18] + b"\3" + sound[19:])
    monkeypatch.setattr(os, "access", lambda path, mode: may_write)
    with closing(SqliteEngine(tmp_path)) as engine, pytest.raises(StorageError) as raised:
        engine.flush()
    assert isinstance(raised.value, DamagedRows) == may_write
    assert dict(readable_rows(tmp_path, [])) == model


def test_released_file_gets_its_checksums_once_there_is_space(tmp_path: Path) -> None:
    model, _ = fill(tmp_path)
    change(tmp_path, "DROP TABLE checksums; VACUUM")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sqlite, "_PAGES_MAX", (tmp_path / FILE_NAME).stat().st_size // PAGE_BYTES + 1)
        with pytest.raises(EngineWaits):
            SqliteEngine(tmp_path)
    with closing(SqliteEngine(tmp_path)) as engine:
        assert dict(engine.scan(b"r", b"s")) == model


@pytest.mark.slow
def test_damaged_released_file_gives_no_wrong_row(tmp_path: Path) -> None:
    (model, _), rng = fill(tmp_path), Random(1)
    change(tmp_path, "DROP TABLE checksums")
    sound = (tmp_path / FILE_NAME).read_bytes()
    for at in rng.sample(list(shape_bytes(sound)), 100):
        check_flip(tmp_path, model, sound, at, rng)


def test_key_out_of_order_in_a_released_file_loses_only_the_keys_that_it_has_passed(tmp_path: Path) -> None:
    with closing(SqliteEngine(tmp_path)) as engine:
        engine.apply({key[:6]: b"" for key in KEYS})
    change(tmp_path, "DROP TABLE checksums")
    file = tmp_path / FILE_NAME
    file.write_bytes(file.read_bytes().replace(b"row040", b"row050"))
    lost: list[tuple[bytes, bytes]] = []
    assert len(list(readable_rows(tmp_path, lost))) == len(KEYS) - 1
    assert lost == [(b"row039\0", b"row050\0")]


@pytest.mark.slow
def test_very_high_page_number_is_no_full_disk(tmp_path: Path) -> None:
    (model, sound), rng = fill(tmp_path), Random(1)
    for at in [page + 8 for page in range(2 * PAGE_BYTES, len(sound), PAGE_BYTES) if sound[page] == INNER] * 30:
        check_flip(tmp_path, model, sound[:at] + b"\xc0" + sound[at + 1 :], at, rng)
        assert (tmp_path / FILE_NAME).stat().st_size < 2 * len(sound)
