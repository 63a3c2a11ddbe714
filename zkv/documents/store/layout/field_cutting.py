"""Reduces stored documents to some of their top-level fields, so that `bson` need not decode the others.

Most documents of a page have the same names and types in the same order, and differ only in their values and lengths.
These are cut together: one `Struct` reads all fields up to the next length, for each of them, without a Python call.

A document stays whole if cutting saves no work, or if its fields do not end where it ends. So decoding refuses damage
in the list of fields and in a kept value. Nothing reads the inside of a value that is left out.
"""

from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from itertools import accumulate, chain, compress, repeat
from operator import add, and_, eq
from struct import Struct, error
from typing import Any, Final, NamedTuple

from zkv.documents.store.layout.bson_pieces import (
    ARRAY_TYPE,
    BESIDE_LENGTH,
    FIXED_BYTES,
    OBJECT_TYPE,
    enclosed,
    value_end,
)

FIELDS_MAX: Final = 100  # a document with more stays whole
_BYTES_MIN: Final = 128  # a smaller document is not looked at
_ALONE_BYTES_MIN: Final = 384
_TOGETHER_MIN: Final = 16  # documents
_TOGETHER_BYTES_MAX: Final = 256 * 1024
_LAYOUTS_MAX: Final = 4  # that are tried on one list of documents
_SAMPLE: Final = 8  # documents
_RARE: Final = 4  # a layout is not worth its cost unless one in so many documents has it
_SIZE: Final = Struct("<I")
_LENGTH_BYTES: Final = _SIZE.size
# Costs, in the time that `bson` needs for an int32. It creates the values of these types by calling Python code.
_DECODING: Final = {5: 8, 7: 3, 18: 2, 19: 10}  # binary data, ObjectId, int64, Decimal128
_NESTED_BYTES: Final = 8  # of an object or array cost 1
_SKIP_ALONE: Final = 6  # for one field
_SKIP_TOGETHER: Final = 2
_END: Final = b"\0"  # of a document, in place of a type
_HEADS_BYTES_MAX: Final = 4_096  # of a layout, because it is cached

_Field = tuple[int, bytes, int, int, int]  # its type, its name, and the offsets of its start, its value and its end


class _Run(NamedTuple):
    """Neighbouring fields, up to the length of the first value whose size varies, or up to the end of a layout.

    `struct` reads the `heads`, each of which is a type and a name, the kept values, and then that length. `heads` and
    `kept` refer to these items by position. From the end of the struct to the next run, there are `beyond` bytes
    more than the length says.
    """

    struct: Struct
    heads: dict[int, bytes]
    kept: list[int]
    beyond: int | None = None  # None: the last run
    keeps_last: bool = False
    ends_document: bool = False


def cut(contents: Sequence[bytes], names: Collection[bytes]) -> list[bytes] | None:
    """Return each document with only the fields of these names, or whole.

    Returns None if cutting saves no work for the first document, which stands for all, or if all stay whole.
    """
    is_many = len(contents) >= _TOGETHER_MIN and sum(map(len, contents)) <= _TOGETHER_BYTES_MAX
    first = contents[0]
    if len(first) < (_BYTES_MIN if is_many else _ALONE_BYTES_MIN) or not (fields := _fields(first)):
        return None
    gain = _gain(fields, names) / len(fields)
    if gain <= (_SKIP_TOGETHER if is_many else _SKIP_ALONE):
        return None
    found = _by_layouts(contents, frozenset(names), fields) if is_many else [b""] * len(contents)
    if gain > _SKIP_ALONE:
        return [one or _alone(content, names) for one, content in zip(found, contents, strict=True)]
    return [one or content for one, content in zip(found, contents, strict=True)] if any(found) else None


class Column(NamedTuple):
    """The encoded `values` of one field in the documents at `places`. `head` is their BSON type and name."""

    head: bytes
    places: Sequence[int]
    values: Sequence[bytes]


def column(contents: Sequence[bytes], name: bytes) -> Column | None:
    """Read a top-level field of the documents that begin as the first one does, up to that field and its type.

    A document in which the name may occur again is left out, because its last occurrence counts.
    """
    first = contents[0]
    fields = _fields(first) or []
    count = next((place for place, field in enumerate(fields, 1) if field[1] == name), 0)
    runs = _runs(fields[:count], frozenset((name,)), is_whole=False) if count else ()
    if not runs or first.count(name + b"\0") > 1:
        return None
    (heads, values), fitting = _read(runs, contents)
    occurrences = list(map(bytes.count, contents, repeat(name + b"\0")))
    if fitting is None and occurrences.count(1) == len(contents):
        return Column(heads[0], range(len(contents)), values)
    passes = list(map(and_, map(eq, occurrences, repeat(1)), fitting or repeat(True)))
    return Column(heads[0], list(compress(range(len(contents)), passes)), list(compress(values, passes)))


def _fields(content: bytes, names: Collection[bytes] | None = None) -> list[_Field] | None:
    """List the top-level fields, or those with these names. Returns None if the fields are too many or damaged."""
    fields: list[_Field] = []
    position = _LENGTH_BYTES
    try:
        for _ in range(FIELDS_MAX):
            if not (kind := content[position]):
                return fields if position + 1 == len(content) == _SIZE.unpack_from(content)[0] else None
            start = content.index(0, position) + 1
            end = start + FIXED_BYTES[kind] if kind in FIXED_BYTES else value_end(content, kind, start)
            name = content[position + 1 : start - 1]
            if names is None or name in names:
                fields.append((kind, name, position, start, end))
            if not name.isascii():
                name.decode()  # `bson` refuses a name that is no UTF-8
            position = end
    except error, LookupError, ValueError:
        return None
    return None


def _gain(fields: list[_Field], names: Collection[bytes]) -> int:
    """Estimate what it costs to decode the fields that are left out."""
    return sum(
        (end - start) // _NESTED_BYTES if kind in (OBJECT_TYPE, ARRAY_TYPE) else _DECODING.get(kind, 1)
        for kind, name, _, start, end in fields
        if name not in names
    )


def _alone(content: bytes, names: Collection[bytes]) -> bytes:
    fields = _fields(content, names)
    return content if fields is None else enclosed(b"".join([content[field[2] : field[4]] for field in fields]))


def _by_layouts(contents: Sequence[bytes], names: frozenset[bytes], fields: list[_Field]) -> list[bytes]:
    """Cut the documents that have one of the frequent layouts, and return b"" for others. `fields` are of the first."""
    found = last = _together(contents, names, fields)
    for _ in range(_LAYOUTS_MAX - 1):
        if found.count(b"") < _TOGETHER_MIN or last.count(b"") * _RARE > len(last) * (_RARE - 1):
            break
        places = [place for place, one in enumerate(found) if not one]
        last = _together([contents[place] for place in places], names, _fields(contents[places[0]]))
        for place, one in zip(places, last, strict=True):
            found[place] = one
    return found


def _together(contents: Sequence[bytes], names: frozenset[bytes], fields: list[_Field] | None) -> list[bytes]:
    """Cut the documents with the layout of the first one's `fields`, unless it is rare. Others give b""."""
    runs = _runs(fields, names, is_whole=True) if fields else ()
    if not runs or not _is_frequent(runs, contents):
        return [b""] * len(contents)
    pieces, fitting = _read(runs, contents)
    elements = list(map(b"".join, zip(*pieces, strict=True))) if pieces else [b""] * len(contents)
    sizes = map(_SIZE.pack, map(add, map(len, elements), repeat(_LENGTH_BYTES + 1)))
    found = list(map(b"".join, zip(sizes, elements, repeat(b"\0"), strict=False)))  # `enclosed`, without its calls
    return found if fitting is None else [one if fits else b"" for one, fits in zip(found, fitting, strict=True)]


def _read(runs: Sequence[_Run], contents: Sequence[bytes]) -> tuple[list[Sequence[bytes]], Iterable[bool] | None]:
    """Read the runs of a layout. Returns the columns of the kept heads and values, and which fit.

    The second result is None if all documents have that layout. The columns mean nothing for the others.
    """
    count = len(contents)
    joined = b"".join(contents) + bytes(len(contents[0]))  # a run can be longer than the last document
    sizes = list(map(len, contents))
    positions = [0, *accumulate(sizes)]
    ends, limit = positions[1:], positions.pop()
    checks: list[tuple[Sequence[Any], Sequence[Any]]] = []  # for each document: what was found, and what must be
    pieces: list[Sequence[bytes]] = []
    for run in runs:
        # One flat list keeps no tuple alive for each document, which would start the garbage collector.
        items = list(chain.from_iterable(map(run.struct.unpack_from, repeat(joined), positions)))
        width = len(items) // count
        if run is runs[0]:
            checks.append((items[::width], sizes))
        checks += [(items[place::width], [head] * count) for place, head in run.heads.items()]
        pieces += [items[place::width] for place in run.kept]
        size = run.struct.size
        if run.beyond is None:
            if run.ends_document:
                checks.append(([position + size for position in positions], ends))
            break
        step = size + run.beyond
        after = list(map(add, map(add, positions, items[width - 1 :: width]), repeat(step)))
        if run.keeps_last:
            pieces.append(_values(joined, positions, size - _LENGTH_BYTES, after, ends))
        positions = after if max(after) <= limit else list(map(min, after, ends))
    failed = [map(eq, seen, wanted) for seen, wanted in checks if seen != wanted]
    return pieces, map(all, zip(*failed, strict=True)) if failed else None


def _is_frequent(runs: Sequence[_Run], contents: Sequence[bytes]) -> bool:
    """Estimate from a few documents, by their bytes alone, whether enough of them have this layout."""
    heads = [head for run in runs for head in run.heads.values()]
    sample = contents[1 : _SAMPLE + 1]
    return sum(all(map(content.__contains__, heads)) for content in sample) * _RARE >= len(sample)


def _values(joined: bytes, positions: list[int], offset: int, after: list[int], ends: list[int]) -> list[bytes]:
    """Return the value of varying size of each document. In another layout, its length can be any number."""
    spans = zip(positions, after, ends, strict=True)
    return [joined[position + offset : stop] if stop < end else b"" for position, stop, end in spans]


def _runs(fields: list[_Field], names: frozenset[bytes], *, is_whole: bool) -> Sequence[_Run]:
    """Describe the layout of a document's first fields, or of all. Long names and regular expressions give no runs."""
    heads = [b"%c%b\0" % field[:2] for field in fields]
    if sum(map(len, chain(heads, names))) > _HEADS_BYTES_MAX:
        return ()
    return _runs_of_heads((*heads, _END) if is_whole else tuple(heads), names)


@lru_cache(maxsize=64)
def _runs_of_heads(layout: tuple[bytes, ...], names: frozenset[bytes]) -> Sequence[_Run]:
    runs: list[_Run] = []
    heads: dict[int, bytes] = {}
    kept: list[int] = []
    items = ["I"]  # the size of the document
    for head in layout:
        kind, is_kept = head[0], head != _END and head[1:-1] in names
        heads[len(items)] = head
        kept += [len(items)] * is_kept
        items.append(f"{len(head)}s")
        if kind in BESIDE_LENGTH:
            struct = Struct(f"<{''.join(items)}I")
            runs.append(_Run(struct, heads, kept, BESIDE_LENGTH[kind] - _LENGTH_BYTES, is_kept))
            items, heads, kept = [], {}, []
        elif head == _END:
            break
        elif kind not in FIXED_BYTES:
            return ()
        elif is_kept:
            kept.append(len(items))
            items.append(f"{FIXED_BYTES[kind]}s")
        else:
            items[-1] += f"{FIXED_BYTES[kind]}x"
    if items:
        runs.append(_Run(Struct(f"<{''.join(items)}"), heads, kept, ends_document=layout[-1] == _END))
    return runs
