"""Reads and writes streams with their consumer groups in RDB. See `commands.streams` for their form in zkv."""

import struct
from collections.abc import Iterator, Sequence
from itertools import chain, islice, pairwise
from typing import Any, Final

from zkv.documents.meter import each, tick
from zkv.gateway.redis.model.collections import StreamValue
from zkv.gateway.redis.model.pages import item_bytes
from zkv.gateway.redis.model.rdb.contents import Items
from zkv.gateway.redis.model.rdb.packs import BORDER_LENGTHS, encode_listpack, read_listpack
from zkv.gateway.redis.model.rdb.strings import Damaged, Reader, Unsupported, encode_length, encode_string
from zkv.gateway.redis.protocol.numbers import INT_MAX

Entry = tuple[int, int, list[bytes]]
# The forms, each with more than the one before: counters, times of activity, idempotent producers, released entries.
COUNTERS, ACTIVITY, PRODUCERS, RELEASED = 2, 3, 4, 5
_ID: Final = struct.Struct(">QQ")
_MASK: Final = 2**64 - 1
_DELETED, _SAME_FIELDS = 1, 2
_NODE_ENTRIES, _NODE_BYTES = 100, 4_096


def read_stream(reader: Reader, form: int) -> Items:
    """Read a stream from RDB data. Raises Damaged, Unsupported and TooMuch.

    `form` is the version of its encoding: 1, COUNTERS, ACTIVITY, PRODUCERS or RELEASED.
    """
    entries: list[Entry] = []
    for _ in reader.repeats():
        entries += _read_node(reader, reader.string(), read_listpack(reader.string()))
    count, last = reader.length(), _read_id(reader)
    state: dict[str, Any] = {"last": last, "deleted": [0, 0], "added": count, "groups": {}}
    if form >= COUNTERS:
        _, state["deleted"], state["added"] = _read_id(reader), _read_id(reader), reader.length()
    is_ordered = all(one[:2] < other[:2] for one, other in pairwise(each(entries)))
    if count != len(entries) or not is_ordered or (entries and [*entries[-1][:2]] > last) or state["added"] > INT_MAX:
        raise Damaged("the entries of a stream do not fit its counters")
    pending: dict[bytes, list[Any]] = {}
    for _ in reader.repeats():
        if (name := reader.string()) in pending:
            raise Damaged("a consumer group occurs twice")
        state["groups"][name], pending[name] = _read_group(reader, form, name)
    for group in state["groups"].values() if form < COUNTERS else ():
        group[1] = _estimated_reads(entries, last, group[0])
    if form >= PRODUCERS and _has_producers(reader):
        raise Unsupported("a stream with the ids of idempotent producers")
    all_pending = [one for name in sorted(pending) for one in pending[name]]
    if any(one[3] is None for one in all_pending):
        raise Unsupported("a stream with entries that XNACK has released")
    return Items(StreamValue, [entries, all_pending], state)


def _estimated_reads(entries: Sequence[Entry], last: list[int], delivered: list[int]) -> int:
    """Estimate how many entries a consumer group of Redis 6 has read, as later versions do; -1 means unknown."""
    if not entries or delivered == last:
        return len(entries)
    first = [*entries[0][:2]]
    return int(delivered == first) if delivered <= first else -1


def _read_id(reader: Reader) -> list[int]:
    return [reader.length(), reader.length()]


def _read_node(reader: Reader, key: bytes, elements: list[bytes]) -> list[Entry]:
    """Decode the stream entries in the `elements` of one listpack, without the deleted ones. Raises Damaged.

    Their ids are relative to the id in `key`. An entry can use the field names at the start of the listpack.
    """
    entries: list[Entry] = []
    try:
        (ms, number), shared = _ID.unpack(key), _count(elements[2])
        fields, at = elements[3 : 3 + shared], 4 + shared
        shared_bytes = sum(map(len, fields))
        while at < len(elements):
            tick()
            flags, start = int(elements[at]), at
            if flags & _SAME_FIELDS:
                reader.repeat(0 if flags & _DELETED else shared_bytes)
                at += 4 + shared
                pairs = [*chain.from_iterable(zip(fields, elements[start + 3 : at - 1], strict=True))]
            else:
                at += 5 + 2 * _count(elements[start + 3])
                pairs = elements[start + 4 : at - 1]
            if not flags & _DELETED:
                more_ms, more = int(elements[start + 1]), int(elements[start + 2])
                entries.append((ms + more_ms & _MASK, number + more & _MASK, pairs))
        if at == len(elements) and len(entries) == int(elements[0]):
            return entries
    except IndexError, ValueError, struct.error:
        pass
    raise Damaged("the entries of a stream are not valid")


def _count(text: bytes) -> int:
    if not text.isdigit():
        raise ValueError
    return int(text)


def _read_group(reader: Reader, form: int, name: bytes) -> tuple[list[Any], list[Any]]:
    """Read a consumer group. Returns [last id, entries read, consumers], and its pending entries in order.

    An entry that XNACK has released has the consumer None.
    """
    last, read = _read_id(reader), _signed(reader.length()) if form >= COUNTERS else -1
    unowned: dict[bytes, tuple[int, int]] = {}
    for _ in reader.repeats():
        entry = reader.take(_ID.size)
        unowned[entry] = reader.signed(), min(reader.length(), INT_MAX)
    order, owned = [*unowned], dict[bytes, tuple[Any, ...]]()
    consumers: dict[bytes, list[int]] = {}

    def read_ids(consumer: bytes | None) -> None:
        for _ in reader.repeats():
            if (entry := reader.take(_ID.size)) not in unowned:
                raise Damaged("a consumer has an entry that is not pending")
            owned[entry] = (name, *_ID.unpack(entry), consumer, *unowned.pop(entry))

    for _ in reader.repeats():
        consumer, seen_ms = reader.string(), reader.signed()
        consumers[consumer] = [seen_ms, reader.signed() if form >= ACTIVITY else seen_ms]
        read_ids(consumer)
    if form >= RELEASED:
        read_ids(None)
    if unowned or read < -1:
        raise Damaged("a consumer group is not valid")
    return [last, read, consumers], [owned[entry] for entry in each(sorted(order))]


def _has_producers(reader: Reader) -> bool:
    """Skip the stream's state for idempotent XADD, and return whether any producer has remembered ids."""
    has_ids = False
    _read_id(reader)
    for _ in reader.repeats():
        reader.string()
        for _ in reader.repeats():
            reader.string()
            _read_id(reader)
            has_ids = True
    _read_id(reader)
    return has_ids


def _signed(number: int) -> int:
    return (number + 2**63 & _MASK) - 2**63


def has_border_length(stream: Items) -> bool:
    """Whether old and new servers need different forms of one of its fields or values. See `packs`."""
    return not all(BORDER_LENGTHS.isdisjoint(map(len, entry[2])) for entry in each(stream.lists[0]))


def encode_stream(stream: Items) -> Iterator[bytes]:
    """Yield the bytes of a stream, in the form ACTIVITY."""
    (entries, pending), state = stream.lists, stream.extra
    nodes = [*_nodes(entries)]
    yield encode_length(len(nodes))
    yield from map(_encode_node, nodes)
    first = entries[0][:2] if entries else (0, 0)
    numbers = (len(entries), *state["last"], *first, *state["deleted"], state["added"], len(state["groups"]))
    yield from map(encode_length, numbers)
    by_group: dict[bytes, list[Any]] = {}
    for one in each(pending):
        by_group.setdefault(one[0], []).append(one)
    for name, group in sorted(state["groups"].items()):
        yield encode_string(name)
        yield from _encode_group(group, by_group.get(name, []))


def _nodes(entries: Sequence[Entry]) -> Iterator[Sequence[Entry]]:
    start = size = 0
    for stop, entry in enumerate(each(entries), 1):
        size += item_bytes(entry[2])
        if size >= _NODE_BYTES or stop - start == _NODE_ENTRIES or stop == len(entries):
            yield entries[start:stop]
            start, size = stop, 0


def _encode_node(entries: Sequence[Entry]) -> bytes:
    first_ms, first_number, fields = *entries[0][:2], entries[0][2][::2]
    elements: list[bytes | int] = [len(entries), 0, len(fields), *fields, 0]
    for ms, number, pairs in entries:
        distance = _signed(ms - first_ms), _signed(number - first_number)
        if pairs[::2] == fields:
            elements += (_SAME_FIELDS, *distance, *islice(pairs, 1, None, 2), len(fields) + 3)
        else:
            elements += (0, *distance, len(pairs) // 2, *pairs, len(pairs) + 4)
    return encode_string(_ID.pack(first_ms, first_number)) + encode_string(encode_listpack(elements))


def _encode_group(group: Sequence[Any], pending: Sequence[Any]) -> Iterator[bytes]:
    last, read, consumers = group[:3]
    owned: dict[bytes, list[bytes]] = {name: [] for name in consumers}
    yield from map(encode_length, (*last, read & _MASK, len(pending)))
    for _, ms, number, consumer, delivered_ms, deliveries in each(pending):
        owned.setdefault(consumer, []).append(_ID.pack(ms, number))
        yield owned[consumer][-1] + struct.pack("<q", delivered_ms) + encode_length(deliveries)
    yield encode_length(len(owned))
    for name, ids in each(sorted(owned.items())):
        yield encode_string(name) + struct.pack("<qq", *consumers.get(name, (0, -1))) + encode_length(len(ids))
        yield from ids
