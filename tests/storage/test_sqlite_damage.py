"""A flipped bit in SQLite's file gives an error and no wrong row, unless it changes the shape of the tree."""

from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from random import Random

import pytest

from zkv.storage.errors import DamagedRows, EngineWaits
from zkv.storage.sqlite import FILE_NAME, SqliteEngine
from zkv.storage.sqlite_salvage import readable_rows

Rows = dict[bytes, bytes]
KEYS = [b"row%03d" % number for number in range(150)]
PAGE_BYTES = 4_096
INNER, LEAF = 2, 10


def fill(path: Path) -> tuple[Rows, bytes]:
    """Return the rows and the file of a tree of three levels, with overflow pages and the remains of old rows."""
    rng, model = Random(1), {}
    with closing(SqliteEngine(path)) as engine:
        for _ in range(2):
            model |= {key: rng.randbytes(rng.choice([5, 20, 50, 700, 900, 1_100])) for key in rng.sample(KEYS, 80)}
            engine.apply(dict(model))
    return model, (path / FILE_NAME).read_bytes()


def shape_bytes(file: bytes) -> Iterator[int]:
    """Yield the positions of each page's type, number of rows, and pointers to rows and to other pages."""
    yield from range(100)  # the header of the file
    yield file.index(b"CREATE TABLE") - 1  # the pointer to the first page of the tree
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
        with suppress(DamagedRows, EngineWaits):  # SQLite reports a very high page number as a full disk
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
        check_flip(tmp_path, model, sound, sound.rindex(key + model[key][:5]) + rng.randrange(-4, len(key)), rng)


@pytest.mark.slow
def test_flips_anywhere_but_in_the_shape_give_no_wrong_row(tmp_path: Path) -> None:
    (model, sound), rng = fill(tmp_path), Random(1)
    for at in rng.sample(sorted(set(range(len(sound))) - set(shape_bytes(sound))), 200):
        check_flip(tmp_path, model, sound, at, rng)


@pytest.mark.slow
def test_damaged_schema_is_damage_and_no_empty_table(tmp_path: Path) -> None:
    (model, sound), rng = fill(tmp_path), Random(1)
    schema = set(range(PAGE_BYTES - 110, PAGE_BYTES)) - set(shape_bytes(sound))
    for at in [104] * 20 + sorted(schema):  # 104: the number of tables
        check_flip(tmp_path, model, sound, at, rng)


@pytest.mark.parametrize("distance", [1, 2])
def test_write_gives_no_new_checksum_to_a_damaged_twin_of_its_key(tmp_path: Path, distance: int) -> None:
    with closing(SqliteEngine(tmp_path)) as engine:
        engine.apply(dict.fromkeys(KEYS[:7], b"old"))
    file, twin = tmp_path / FILE_NAME, KEYS[3 - distance]
    file.write_bytes(file.read_bytes().replace(KEYS[3], twin))  # each search begins at the middle row
    with closing(SqliteEngine(tmp_path)) as engine, pytest.raises(DamagedRows, match="two rows"):
        engine.apply({twin: b"new"})


def test_key_out_of_order_loses_only_the_keys_that_it_has_passed(tmp_path: Path) -> None:
    with closing(SqliteEngine(tmp_path)) as engine:
        engine.apply(dict.fromkeys(KEYS, b""))
    file = tmp_path / FILE_NAME
    file.write_bytes(file.read_bytes().replace(b"row040", b"row050"))
    lost: list[tuple[bytes, bytes]] = []
    assert len(list(readable_rows(tmp_path, lost))) == len(KEYS) - 1
    assert lost == [(b"row039\0", b"row050\0")]
