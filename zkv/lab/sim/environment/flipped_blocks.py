"""Flips bits in the blocks of shard transfers, on their way to another node."""

from random import Random
from typing import Final

from msgspec.structs import replace

from zkv.core.protocol.frames import PeerMessage
from zkv.core.snapshot.messages import SnapshotBlock

_SHARE: Final = 0.05  # of the blocks
_FLIPS_MAX: Final = 2  # of one sender: each makes a transfer begin again, and a long one must end too


class FlippedBlocks:
    """The faults of one sender. `count` is the number of blocks that it has damaged."""

    def __init__(self, rng: Random) -> None:
        self.count = 0
        self._rng = rng

    def pass_on(self, message: PeerMessage) -> PeerMessage:
        """Return the message, or sometimes a copy whose block has a flipped bit."""
        if not isinstance(message, SnapshotBlock) or self.count >= _FLIPS_MAX or self._rng.random() >= _SHARE:
            return message
        self.count += 1
        data = bytearray(message.block.data)
        data[self._rng.randrange(len(data))] ^= 1 << self._rng.randrange(8)
        return replace(message, block=replace(message.block, data=bytes(data)))
