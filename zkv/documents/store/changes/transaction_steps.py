"""The order of a transaction's operations across buckets, whose changes a stream reads side by side.

A step is a sequence of operations in one bucket. It begins with a row of descriptions, and the first of them has the
field `step`, which names the row of the next step. A transaction within one bucket has no steps.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from bson import Int64

from zkv.documents.meter import each
from zkv.documents.store.changes.descriptions import descriptions
from zkv.documents.store.layout.bson_codec import element
from zkv.documents.store.layout.keys import COLLECTION_ID_BYTES, DESCRIPTION, SLASH, key_group_of, kind_of

_FIELD: Final = "step"
_ENCODED_NAME: Final = b"\x04step\0"


class Step(NamedTuple):
    """`commit`: the random number of the transaction. `last`: the key of the step's last row, without its group.

    `first` and `following` are the keys with which the first step and the next one begin; b"": there is none. The other
    two are the same among the steps of this collection, if these are in several buckets.
    """

    commit: int
    last: bytes
    first: bytes
    following: bytes
    own_first: bytes = b""
    own_following: bytes = b""


def step_fields(commit: int, spans: Sequence[tuple[bytes, bytes]]) -> list[bytes]:
    """The encoded field of each step. `spans`: the keys of its first row and of its last one."""
    keys = [key for key, _ in spans]
    by_collection: dict[bytes, list[bytes]] = {}
    for key in each(keys):
        by_collection.setdefault(key[:COLLECTION_ID_BYTES], []).append(key)
    own: dict[bytes, list[bytes]] = {}
    for some in by_collection.values():
        if len(set(map(key_group_of, some))) > 1:
            own |= {key: [some[0], following] for key, following in zip(some, [*some[1:], b""], strict=True)}
    return [
        element(_FIELD, [Int64(commit), last.partition(SLASH)[2], keys[0], following, *own.get(key, ())])
        for (key, last), following in zip(each(spans), [*keys[1:], b""], strict=True)
    ]


def can_be_step(key: bytes) -> bool:
    """Whether the row has descriptions."""
    return key.find(SLASH) >= COLLECTION_ID_BYTES and kind_of(key) == DESCRIPTION


def step_in(key: bytes, value: object) -> Step | None:
    """The step that begins with this row."""
    if not can_be_step(key) or not isinstance(value, bytes) or _ENCODED_NAME not in value:
        return None
    first, _ = next(descriptions(value))
    return Step(*first[_FIELD]) if _FIELD in first else None
