"""The check of a block, and the batch that stores it."""

from zlib import crc32

import pytest

from zkv.core.shard.blocks import Block, BlockRows, check_block, pack_block, write_block
from zkv.core.shard.derived.layout import derived_entries
from zkv.core.shard.key_layout import WriteBatch, pack_row, row_key

ROW = pack_row(1, b"value")


@pytest.mark.rule(20)
def test_each_flipped_bit_is_refused() -> None:
    block = pack_block([b"b", b"c"], [ROW, ROW])
    assert check_block(block, b"b", b"") == ([b"b", b"c"], [ROW, ROW])
    for bit in range(8 * len(block.data)):
        data = (int.from_bytes(block.data) ^ 1 << bit).to_bytes(len(block.data))
        assert check_block(Block(data, block.checksum), b"", b"") is None


@pytest.mark.rule(20)
@pytest.mark.parametrize("keys", [b"a c", b"b d", b"c b", b"b b", b"b", b""])
def test_keys_must_ascend_within_the_range_and_have_one_row_each(keys: bytes) -> None:
    assert check_block(pack_block(keys.split(), [ROW, ROW]), b"b", b"d") is None


def test_other_data_with_a_right_checksum_is_refused() -> None:
    assert check_block(Block(b"\x01", crc32(b"\x01")), b"", b"") is None


def test_block_has_the_size_sample_of_single_rows() -> None:
    block = BlockRows([b"%03d" % n for n in range(300)], [ROW * n for n in range(1, 301)])
    rows = {row_key(7, key): row for key, row in zip(*block, strict=True)}
    changes: WriteBatch = {}
    assert write_block(changes, 7, block) == (min(rows), max(rows))
    assert changes == rows | derived_entries(rows.items()) != rows
