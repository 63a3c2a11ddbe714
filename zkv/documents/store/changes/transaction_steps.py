"""Records the order of a transaction's operations across buckets, whose changes reach a stream in any order.

A step is a sequence of consecutive operations in one bucket. It begins with a row of descriptions. The first
description has the field `step`, which names the row with which the next step begins, so the steps form a linked list.
A transaction within one bucket has no steps. If it writes in a tenant and outside of it, a stream of one database
cannot follow that list. So these steps also have their number, in the field `place`.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from operator import index
from typing import Final, NamedTuple

from bson import Int64

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.formats.tenants import data_prefix_of
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.store.changes.descriptions import descriptions
from zkv.documents.store.layout.bson_codec import element, encode
from zkv.documents.store.layout.keys import DESCRIPTION, SLASH, collection_id_of, is_in_bucket, key_group_of, kind_of
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS

_FIELD: Final = "step"
_PLACE: Final = "place"
_ENCODED_NAME: Final = b"\x04step\0"
_ENCODED_PLACE: Final = b"\x10place\0"


class Step(NamedTuple):
    """The field `step` of a description, which links one step of a transaction to the others.

    - `commit`: the random number that identifies the transaction.
    - `last`: the key of this step's last row, without its key group.
    - `first`, `following`: the keys with which the transaction's first step and its next step begin. `following` is
      empty in the last step.
    - `own_first`, `own_following`: such keys among only the steps of this collection, for a stream of one collection.
      They are empty unless these steps are in several buckets.
    """

    commit: int
    last: bytes
    first: bytes
    following: bytes
    own_first: bytes = b""
    own_following: bytes = b""


def commit_number(random: float) -> int:
    """Turn a random fraction into the number that identifies a commit with steps."""
    return 1 + int(random * 2**53)


def step_fields(commit: int, spans: Sequence[tuple[bytes, bytes]]) -> list[bytes]:
    """Encode the field `step` for each step. `spans` has the keys of the first and the last row of each step."""
    keys = [key for key, _ in spans]
    by_collection: dict[bytes, list[bytes]] = {}
    for key in each(keys):
        by_collection.setdefault(collection_id_of(key), []).append(key)
    own: dict[bytes, list[bytes]] = {}
    for some in by_collection.values():
        if some[1:] and len(set(map(key_group_of, some))) > 1:
            own |= {key: [some[0], following] for key, following in zip(some, [*some[1:], b""], strict=True)}
    fields = [
        encode({_FIELD: [Int64(commit), last.partition(SLASH)[2], keys[0], following, *own.get(key, ())]})[4:-1]
        for (key, last), following in zip(each(spans), [*keys[1:], b""], strict=True)
    ]
    if len(set(map(data_prefix_of, by_collection))) > 1:
        return [field + element(_PLACE, place) for place, field in enumerate(fields, 1)]
    return fields


def can_be_step(key: bytes) -> bool:
    """Whether this is the key of a row of descriptions, the only kind of row with which a step can begin."""
    return is_in_bucket(key) and kind_of(key) == DESCRIPTION


def step_in(key: bytes, value: object) -> Step | None:
    """Decode the step that begins with this changed row, or return None if none does."""
    if not can_be_step(key) or not isinstance(value, bytes) or _ENCODED_NAME not in value:
        return None
    first, _ = next(descriptions(value))
    return Step(*first[_FIELD]) if _FIELD in first else None


def places_in(changes: Sequence[Change]) -> dict[bytes, tuple[int, int]]:
    """Return the commit and the number of each step that has the field `place`, by the key of its first row."""
    places = {}
    for change in each(changes):
        with suppress(DocumentError, *OF_MALFORMED_ROWS):
            if can_be_step(change.key) and isinstance(change.stored, bytes) and _ENCODED_PLACE in change.stored:
                first, _ = next(descriptions(change.stored))
                places[change.key] = index(first[_FIELD][0]), index(first[_PLACE])
    return places


def in_order_of_steps(
    changes: Sequence[Change], places: Mapping[bytes, tuple[int, int]], *, is_own: bool
) -> list[Change]:
    """Sort all changes with one time by step, bucket and version. With `is_own`, they are those of one collection.

    `places` is the result of `places_in`.
    The order does not depend on the shards, so a resumed stream finds the same one.
    """
    ordered = sorted(changes, key=lambda one: (one.key.partition(SLASH)[0], one.version))
    if ordered[0].key.partition(SLASH)[0] == ordered[-1].key.partition(SLASH)[0]:
        return ordered
    numbers = _step_numbers(ordered, is_own=is_own)
    numbers |= {key: number for number, key in enumerate(sorted(places, key=places.__getitem__), len(numbers) + 1)}
    steps: dict[int, list[Change]] = {}
    reached: dict[bytes, int] = {}  # by key group
    for change in each(ordered):
        key_group = change.key.partition(SLASH)[0]
        number = reached[key_group] = max(reached.get(key_group, 0), numbers.get(change.key, 0))
        steps.setdefault(number, []).append(change)
    return [change for number in sorted(steps) for change in steps[number]]


def _step_numbers(changes: Sequence[Change], *, is_own: bool) -> dict[bytes, int]:
    """Follow the steps of each transaction among the changes, and number their first rows from 1 on."""
    links: dict[tuple[int, bytes], tuple[int, bytes]] = {}  # by commit and key
    firsts = []
    for change in each(changes):
        with suppress(DocumentError, *OF_MALFORMED_ROWS):  # such a row begins no step
            if (step := step_in(change.key, change.stored)) is not None:
                first, following = (step.own_first, step.own_following) if is_own else (step.first, step.following)
                links[step.commit, change.key] = step.commit, b"" + following  # raises for another type
                firsts += [(step.commit, first)] if first == change.key else []
    numbers: dict[bytes, int] = {}
    for first_link in firsts:
        link = first_link
        while link in links:
            numbers[link[1]] = len(numbers) + 1
            link = links.pop(link)
    return numbers
