"""Commands on the bits of strings."""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Context, command, first_key
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.commands.work_limits import check_string
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import SYNTAX_ERROR, RedisError, Reply

_OFFSETS: Final = 2**32
_ZEROS: Final = bytes(16 * 1024)
_NOT_OFFSET: Final = "ERR bit offset is not an integer or out of range"
_NOT_TYPE: Final = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."


@command("getbit", 3, first_key, "Read one bit of a string", right=READ)
def getbit(c: Context, key: bytes, offset: bytes) -> Reply:
    """GETBIT key offset"""
    at, bit = divmod(_offset(offset), 8)
    byte = c.content((c.any_string(key) or b"")[at : at + 1])
    return byte[0] >> (7 - bit) & 1 if byte else 0


@command("setbit", 4, first_key, "Set or clear one bit of a string", right=WRITE)
def setbit(c: Context, key: bytes, offset: bytes, bit: bytes) -> Reply:
    """SETBIT key offset bit"""
    place = _offset(offset)
    if bit not in (b"0", b"1"):
        raise RedisError("ERR bit is not an integer or out of range")
    stored = c.string(key) or b""
    value, at, mask = _extended(stored, place + 1), place // 8, 128 >> place % 8
    byte = value[at] | mask if bit == b"1" else value[at] & ~mask
    if byte != value[at] or len(value) > len(stored):  # else, as in Redis, there is no event, and WATCH sees no change
        view = memoryview(value)
        c.update(key, b"".join((view[:at], bytes([byte]), view[at + 1 :])))
    return int(bool(value[at] & mask))


def _extended(value: bytes, bits: int) -> bytes:
    """Return the string, padded with zeros to at least `bits` bits. Raises RedisError above the limit."""
    length = (bits + 7) // 8
    check_string(length)
    return value.ljust(length, b"\0")


def _offset(text: bytes) -> int:
    place = n.integer(text, _NOT_OFFSET)
    if not 0 <= place < _OFFSETS:
        raise RedisError(_NOT_OFFSET)
    return place


@command("bitcount", -2, first_key, "Count the bits that are set", right=READ)
def bitcount(c: Context, key: bytes, *words: bytes) -> Reply:
    """BITCOUNT key [start end [BYTE | BIT]]"""
    if words and len(words) not in (2, 3):
        raise RedisError(SYNTAX_ERROR)
    start, stop = n.integer(words[0]) if words else 0, n.integer(words[1]) if words else -1
    unit, value = _unit_bits(words[2:]), c.string(key) or b""
    first, last = _bit_range(value, start, stop, unit)
    if first > last or stop < start < 0:
        return 0
    before, after = value[first // 8] >> 8 - first % 8, value[last // 8] & 127 >> last % 8
    return _ones(value, first // 8, last // 8 + 1) - before.bit_count() - after.bit_count()


def _ones(value: bytes, start: int, stop: int) -> int:
    """Count the set bits in the bytes [start, stop). A block of zeros costs only a comparison."""
    blocks = (value[at : min(at + len(_ZEROS), stop)] for at in range(start, stop, len(_ZEROS)))
    return sum(int.from_bytes(block, "little").bit_count() for block in blocks if block != _ZEROS)


def _bits(value: bytes | bytearray, first: int, count: int) -> int:
    """Return `count` bits of a string from bit `first` on, as a number. Bits beyond its end are zeros."""
    start, stop = first // 8, (first + count + 7) // 8
    return (
        int.from_bytes(value[start:stop].ljust(stop - start, b"\0"), "big") >> -(first + count) % 8 & (1 << count) - 1
    )


@command("bitpos", -3, first_key, "Find the first bit that is set or clear", right=READ)
def bitpos(c: Context, key: bytes, bit: bytes, *words: bytes) -> Reply:
    """BITPOS key bit [start [end [BYTE | BIT]]]"""
    if bit not in (b"0", b"1"):
        n.integer(bit)
        raise RedisError("ERR The bit argument must be 1 or 0.")
    if len(words) > 3:
        raise RedisError(SYNTAX_ERROR)
    start = n.integer(words[0]) if words else 0
    stop = n.integer(words[1]) if len(words) > 1 else -1
    unit, value = _unit_bits(words[2:]), c.string(key)
    if value is None:
        return -1 if bit == b"1" else 0
    first, last = _bit_range(value, start, stop, unit)
    if first > last:
        return -1
    count = last + 1 - first
    wanted = _bits(value, first, count) ^ (0 if bit == b"1" else (1 << count) - 1)
    found = last + 1 - wanted.bit_length() if wanted else -1
    if found < 0 and bit == b"0" and len(words) < 2:
        return len(value) * 8  # the string is followed by zeros
    return found


def _unit_bits(words: Sequence[bytes]) -> int:
    word = words[0].upper() if words else b"BYTE"
    if word not in (b"BYTE", b"BIT"):
        raise RedisError(SYNTAX_ERROR)
    return 8 if word == b"BYTE" else 1


def _bit_range(value: bytes, start: int, stop: int, unit: int) -> tuple[int, int]:
    """Convert an inclusive range, in units of `unit` bits, to the indexes of its first and last bit.

    Negative ends count from the end of the string. If the range is empty, the first index is above the last.
    """
    length = len(value) * 8 // unit
    start, stop = [max(one + length, 0) if one < 0 else one for one in (start, stop)]
    return start * unit, min(stop + 1, length) * unit - 1


def _bitop_keys(arguments: Sequence[bytes]) -> Sequence[bytes]:
    return arguments[1:]


@command("bitop", -4, _bitop_keys, "Combine strings bit by bit and store the result", right=WRITE)
def bitop(c: Context, name: bytes, target: bytes, *keys: bytes) -> Reply:
    """BITOP AND | OR | XOR | NOT target key [key ...]"""
    operations: dict[bytes, Callable[[int, int], int]] = {
        b"AND": lambda a, b: a & b,
        b"OR": lambda a, b: a | b,
        b"XOR": lambda a, b: a ^ b,
    }
    operation = name.upper()
    if operation != b"NOT" and operation not in operations:
        raise RedisError(SYNTAX_ERROR)
    if operation == b"NOT" and len(keys) != 1:
        raise RedisError("ERR BITOP NOT must be called with a single source key.")
    counts = Counter(keys)
    values = {key: c.string(key) or b"" for key in counts}
    length = max(map(len, values.values()))
    # A repeated key changes only XOR. With the short strings first, no step is longer than its own string.
    used = sorted([value for key, value in values.items() if operation != b"XOR" or counts[key] % 2], key=len)
    result = int.from_bytes(used[0], "little") if used else 0
    if operation == b"NOT":
        result = ~result & ((1 << 8 * length) - 1)
    for value in used[1:]:
        result = operations[operation](result, int.from_bytes(value, "little"))
    if length:
        c.set(target, result.to_bytes(length, "little"))
    else:
        c.delete(target)
    return length


class _Field(NamedTuple):
    """One operation of BITFIELD."""

    operation: str
    is_signed: bool
    bits: int
    offset: int
    operand: int
    overflow: str


@command("bitfield", -2, first_key, "Read and change integers inside a string", right=WRITE)
def bitfield(c: Context, key: bytes, *words: bytes) -> Reply:
    """BITFIELD key [GET type offset | [OVERFLOW WRAP | SAT | FAIL] SET | INCRBY type offset value ...]"""
    fields, stored = _fields(words), c.string(key) or b""
    ends = [one.offset + one.bits for one in fields if one.operation != "GET"]
    value = bytearray(_extended(stored, max(ends, default=0)))
    results: list[Reply] = []
    for operation, is_signed, bits, offset, operand, overflow in fields:
        old = _bits(value, offset, bits)
        shown = old - (1 << bits) if is_signed and old >> (bits - 1) else old
        if operation == "GET":
            results.append(shown)
            continue
        wanted = shown + operand if operation == "INCRBY" else operand if is_signed else operand % 2**64
        new = _fit(wanted, bits, overflow, is_signed=is_signed)
        results.append(shown if operation == "SET" and new is not None else new)
        if new is not None:
            start, stop = offset // 8, (offset + bits + 7) // 8
            flipped = (old ^ new) % (1 << bits) << -(offset + bits) % 8
            value[start:stop] = (int.from_bytes(value[start:stop], "big") ^ flipped).to_bytes(stop - start, "big")
    if value != stored:
        c.update(key, bytes(value))
    return results


@command("bitfield_ro", -2, first_key, "Read integers inside a string", right=READ)
def bitfield_ro(c: Context, key: bytes, *words: bytes) -> Reply:
    """BITFIELD_RO key [GET type offset ...]"""
    if any(one.operation != "GET" for one in _fields(words)):
        raise RedisError("ERR BITFIELD_RO only supports the GET subcommand")
    return bitfield(c, key, *words)


def _fields(words: Sequence[bytes]) -> list[_Field]:
    options, overflow = Options(words), "WRAP"
    fields: list[_Field] = []
    while options:
        word = options.word()
        if word == "OVERFLOW":
            overflow = options.word()
            if overflow not in ("WRAP", "SAT", "FAIL"):
                raise RedisError("ERR Invalid OVERFLOW type specified")
        elif word in ("GET", "SET", "INCRBY"):
            kind, offset, operand = options.value(), options.value(), b"0" if word == "GET" else options.value()
            is_signed, bits = _integer_type(kind)
            fields.append(_Field(word, is_signed, bits, _field_offset(offset, bits), n.integer(operand), overflow))
        else:
            raise RedisError(SYNTAX_ERROR)
    return fields


def _integer_type(text: bytes) -> tuple[bool, int]:
    """Parse a type of BITFIELD, i1 to i64 or u1 to u63. Returns whether it is signed, and its bits."""
    is_signed, bits = text[:1] == b"i", n.unsigned(text[1:], _NOT_TYPE)
    if text[:1] not in (b"i", b"u") or not 1 <= bits <= (64 if is_signed else 63):
        raise RedisError(_NOT_TYPE)
    return is_signed, bits


def _field_offset(text: bytes, bits: int) -> int:
    place = n.integer(text.removeprefix(b"#"), _NOT_OFFSET) * (bits if text[:1] == b"#" else 1)
    if not 0 <= place < _OFFSETS:
        raise RedisError(_NOT_OFFSET)
    return place


def _fit(wanted: int, bits: int, overflow: str, *, is_signed: bool) -> int | None:
    """Return `wanted` if it fits into `bits` bits. Otherwise wrap it (WRAP), clamp it (SAT) or return None (FAIL)."""
    low, high = (-(1 << (bits - 1)), (1 << (bits - 1)) - 1) if is_signed else (0, (1 << bits) - 1)
    if low <= wanted <= high:
        return wanted
    if overflow == "FAIL":
        return None
    if overflow == "SAT":
        return low if wanted < low else high
    return (wanted - low) % (1 << bits) + low
