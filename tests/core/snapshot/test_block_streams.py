"""A snapshot sends users' rows as blocks, and the receiver refuses each block that does not continue its space."""

import pytest
from msgspec.structs import replace

from tests.core.snapshot.transfers import EMPTY, INFO, SPACE, Source, credit, offer
from zkv import limits
from zkv.core.shard.blocks import Block, pack_block
from zkv.core.snapshot.messages import SnapshotBlock, SnapshotChunk
from zkv.core.snapshot.receiver import SnapshotReceiver
from zkv.core.snapshot.sender import SnapshotSender


def stream() -> tuple[list, SnapshotReceiver]:
    rows = [(b"r", key, bytes(limits.SNAPSHOT_TURN_BYTES)) for key in (b"b", b"c")] + [(b"s", b"client", b"")]
    sender = SnapshotSender(offer=replace(offer(), info=replace(INFO, end=b"x")), rows=Source(rows), now_ms=0)
    sender.sends_blocks = True
    return sender.receive(credit(0, 8)), SnapshotReceiver(offer=sender.offer, space=SPACE, now_ms=0)


def test_early_and_repeated_blocks_are_ignored() -> None:
    (first, second, last), receiver = stream()
    assert [type(one) for one in (first, second, last)] == [SnapshotBlock, SnapshotBlock, SnapshotChunk]
    found = [receiver.receive_block(one) for one in (second, first, first, second)]
    assert [block and block.keys for block in found] == [None, [b"b"], None, [b"c"]]
    assert receiver.receive(last, EMPTY)
    assert receiver.complete


@pytest.mark.parametrize(
    "block", [pack_block([b"b"], [b""]), pack_block([b"x"], [b""]), replace(pack_block([b"c"], [b""]), checksum=-1)]
)
def test_repeated_key_foreign_key_and_wrong_checksum_end_the_stream(block: Block) -> None:
    (first, second, _), receiver = stream()
    assert receiver.receive_block(first)
    assert receiver.receive_block(replace(second, block=block)) is None
    assert receiver.is_corrupt


def test_last_chunk_shows_that_a_block_was_exchanged() -> None:
    (first, second, last), receiver = stream()
    assert receiver.receive_block(first)
    assert receiver.receive_block(replace(second, block=pack_block([b"d"], [b""])))
    assert receiver.receive(last, EMPTY) is None
    assert receiver.is_corrupt


@pytest.mark.parametrize(("took_ms", "rows"), [(100, 3), (10_000, 1)])
def test_only_a_fast_stream_has_large_blocks(took_ms: int, rows: int) -> None:
    source = Source([(b"r", b"%02d" % number, bytes(limits.SNAPSHOT_CHUNK_BYTES - 100)) for number in range(20)])
    sender = SnapshotSender(offer=offer(), rows=source, now_ms=0)
    sender.sends_blocks = True
    sender.receive(credit(0, 8))
    sender.tick(took_ms)
    before = source.taken
    assert (len(sender.receive(credit(8, 9))), source.taken - before) == (1, rows)
