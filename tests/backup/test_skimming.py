"""The first pass of a restore finds the sizes and any damage without decoding the rows."""

import io

import pytest

from tests.backup.saved import saved
from zkv.backup.format import PieceSize, Rows, bytes_in, rows_in, skim_archive
from zkv.errors import InvalidRequest


def skimmed(data: bytes) -> list:
    return list(skim_archive(io.BytesIO(data), lambda table: table.name == "orders")[1])


def test_stated_sizes_are_those_of_a_backup_without_them(monkeypatch: pytest.MonkeyPatch) -> None:
    new = skimmed(saved())
    monkeypatch.setattr("zkv.backup.format._suffix", lambda message: b"")
    old = skimmed(saved())
    assert ([*map(type, new)], [*map(type, old)]) == ([PieceSize, Rows] * 2, [Rows] * 4)
    assert [(rows_in(one), bytes_in(one)) for one in new + old] == [(1, 30)] * 8


def test_a_flipped_bit_in_any_byte_is_found() -> None:
    data = saved()
    for place in range(len(data)):
        with pytest.raises(InvalidRequest):
            skimmed(data[:place] + bytes([data[place] ^ 4]) + data[place + 1 :])
