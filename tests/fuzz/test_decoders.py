"""A short run of `python -m tests.fuzz.decoders`, frames from hypothesis, and frames of the maximum size."""

import msgpack
import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.fuzz.decoders import MEMORY_PER_BYTE, fuzz, peak_bytes
from tests.fuzz.targets import TARGETS, Target
from zkv import limits
from zkv.core.message import Message
from zkv.core.protocol.frames import PeerFrame
from zkv.core.snapshot.messages import SnapshotChunk, SnapshotCredit
from zkv.errors import BadFrame
from zkv.ids import NodeId, ReplicaId
from zkv.wire import codec

FRAME_COUNT = 1_500
TAGS = st.integers(0, 80) | st.integers(-(2**63), 2**64 - 1)
LEAVES = st.none() | st.booleans() | TAGS | st.floats() | st.binary(max_size=20) | st.text(max_size=8)
VALUES = st.recursive(
    LEAVES, lambda inner: st.lists(inner, max_size=10) | st.dictionaries(st.text(max_size=4), inner, max_size=4)
)
MESSAGES = st.builds(lambda tag, fields: [tag, *fields], TAGS, st.lists(VALUES, max_size=12))


@pytest.mark.slow
@pytest.mark.parametrize(
    "target",  # those of the log inherit from its disk
    [pytest.param(one, marks=[pytest.mark.interpreted] if one.name.startswith("log ") else []) for one in TARGETS],
    ids=lambda target: target.name,
)
def test_decoder_raises_only_typed_errors_in_bounded_memory(target: Target) -> None:
    result = fuzz(target, FRAME_COUNT, seed=0)
    assert result.failures == []
    assert result.counts["accepted"] >= FRAME_COUNT // 20, "the valid ones"
    assert result.counts["rejected"] > 0 or not target.refusals


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(frame=st.binary(max_size=100) | (MESSAGES | VALUES).map(msgpack.packb))
def test_decoder_raises_only_typed_errors_for_any_value(frame: bytes) -> None:
    for target in TARGETS:
        try:
            target.take(frame)
        except target.refusals:
            continue


def filled(frame: Message, part: bytes) -> bytes:
    """Return the frame with copies of `part` in its last empty array, up to the largest frame size."""
    before, _, after = codec.encode(frame).rpartition(b"\x90")
    count = (limits.FRAME_BYTES_MAX - 2 * len(before) - 100) // len(part)
    return before + b"\xdd" + count.to_bytes(4, "big") + part * count + after


PEER_FRAME = PeerFrame(7, NodeId("n1"), 1, (), protocol=4)
CHUNK = SnapshotChunk(ReplicaId(1), ReplicaId(1), 1, 1, (), 1, True)
CREDIT = SnapshotCredit(ReplicaId(1), ReplicaId(1), 1, 1, 1)
BEFORE, _, _ = codec.encode(PEER_FRAME).rpartition(b"\x90")
LARGEST = {
    "small messages": filled(PEER_FRAME, codec.encode(CREDIT)),
    "empty rows": filled(msgspec.structs.replace(PEER_FRAME, messages=(CHUNK,)), b"\x93" + b"\xc4\x00" * 3),
    "zeros": bytes(limits.FRAME_BYTES_MAX),
    "nested arrays": b"\x91" * limits.FRAME_BYTES_MAX,
    "nested maps": b"\x81" * limits.FRAME_BYTES_MAX,
    "header of an array of four billion items": BEFORE + b"\xdd" + b"\xff" * 4,
    "header of four gigabytes of bytes": BEFORE + b"\xc6" + b"\xff" * 4,
}


SLOW = ("empty rows", "small messages")


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.release] if name in SLOW else []) for name in LARGEST]
)
def test_largest_frame_uses_memory_in_proportion(name: str) -> None:
    frame = LARGEST[name]
    assert len(frame) <= limits.FRAME_BYTES_MAX

    def is_accepted() -> bool:
        try:
            codec.decode_to_node(frame)
        except BadFrame:
            return False
        return True

    assert is_accepted() is (name in ("small messages", "empty rows"))
    assert peak_bytes(is_accepted) < MEMORY_PER_BYTE * len(frame) + 64 * 1024
