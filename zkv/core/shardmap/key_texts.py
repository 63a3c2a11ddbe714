"""Names a range of partition keys for an operator."""

from zkv.core.shard.large_values.rows import PADDED_BYTES
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import user_key_of
from zkv.core.shardmap.slots import slot_of


def keys_text(partitioner: int, start: bytes, end: bytes) -> str:
    """Return the words for the partition keys [start, end). An `end` of b"" means no end."""
    if end == start + b"\0" and len(start) <= PADDED_BYTES:
        return f"the key {repr(user_key_of(Partitioner(partitioner))(start))[1:]}"
    if partitioner == Partitioner.HASH:
        return f"the keys of the hash slots from {slot_of(start)} to {slot_of(end) if end else 'the last'}"
    first, last = [repr(key[:PADDED_BYTES].rstrip(b"\0\1"))[1:] for key in (start, end)]  # without their padding
    return f"the keys between {first if start else 'the start'} and {last if end else 'the end'}"
