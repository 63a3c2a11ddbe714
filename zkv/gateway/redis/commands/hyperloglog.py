"""Approximate counts of different elements. A HyperLogLog is a string with 16,384 registers of 6 bits, as in Redis."""

from collections.abc import Iterable
from math import log
from typing import Final

from zkv.documents.meter import each
from zkv.gateway.redis.commands.registry import Context, all_keys, command, first_key
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.protocol.numbers import INT_MAX
from zkv.gateway.redis.protocol.replies import OK, RedisError, Reply

_REGISTERS: Final = 1 << 14
_HEADER: Final = b"HYLL" + bytes(11) + b"\x80"  # the last bit tells Redis that the count before it is outdated
_DENSE, _SPARSE = b"HYLL\0", b"HYLL\1"
_BYTES: Final = len(_HEADER) + _REGISTERS * 6 // 8
_MASK: Final = 2**64 - 1
_RANK_MAX: Final = 64 - 14 + 1
_EVEN: Final = int.from_bytes(b"\x3f\xf0\x03" * (_REGISTERS // 4), "little")  # the bits of every second register
_CARRIES: Final = _EVEN << 1 & ~_EVEN  # the bit above each of these


def _hash(data: bytes) -> int:
    """MurmurHash64A with Redis's seed."""
    factor = 0xC6A4A7935BD1E995
    result = 0xADC83B19 ^ (len(data) * factor & _MASK)
    end = len(data) & ~7
    for at in range(0, end, 8):
        part = int.from_bytes(data[at : at + 8], "little") * factor & _MASK
        result = (result ^ (part ^ part >> 47) * factor & _MASK) * factor & _MASK
    if end < len(data):
        result = (result ^ int.from_bytes(data[end:], "little")) * factor & _MASK
    result = (result ^ result >> 47) * factor & _MASK
    return result ^ result >> 47


def _registers(c: Context, key: bytes) -> bytes | None:
    value = c.string(key)
    if value is not None and value.startswith(_SPARSE) and len(value) >= len(_HEADER):
        return _expanded(value[len(_HEADER) :])
    if value is not None and (not value.startswith(_DENSE) or len(value) != _BYTES):
        raise RedisError("WRONGTYPE Key is not a valid HyperLogLog string value.")
    return None if value is None else value[len(_HEADER) :]


def _expanded(runs: bytes) -> bytes:
    """Convert the sparse form, in which Redis stores small counts, to dense registers. Raises RedisError."""
    ranks, codes = bytearray(), iter(each(runs))
    for code in codes:
        if code & 0x80:
            ranks += bytes([(code >> 2 & 31) + 1]) * ((code & 3) + 1)
        else:
            ranks += bytes(((code & 63) << 8 | next(codes, _REGISTERS) if code & 0x40 else code) + 1)
        if len(ranks) > _REGISTERS:
            break
    if len(ranks) != _REGISTERS:
        raise RedisError("INVALIDOBJ Corrupted HLL object detected")
    whole, spread = 0, bytearray(_BYTES - len(_HEADER))
    for place in range(4):  # four registers are three bytes
        spread[::3] = ranks[place::4]
        whole |= int.from_bytes(spread, "little") << 6 * place
    return whole.to_bytes(len(spread), "little")


@command("pfadd", -2, first_key, "Add elements to a HyperLogLog", right=WRITE)
def pfadd(c: Context, key: bytes, *elements: bytes) -> Reply:
    """PFADD key [element ...]"""
    stored = _registers(c, key)
    registers = bytearray(stored or _BYTES - len(_HEADER))
    is_changed = stored is None
    for element in elements:
        hashed = _hash(element)
        rest = hashed >> 14 | 1 << 50
        rank = (rest & -rest).bit_length()
        at, shift = hashed % _REGISTERS // 4 * 3, hashed % 4 * 6  # four registers are three bytes
        group = int.from_bytes(registers[at : at + 3], "little")
        if rank > group >> shift & 63:
            registers[at : at + 3] = (group & ~(63 << shift) | rank << shift).to_bytes(3, "little")
            is_changed = True
    if is_changed:
        c.update(key, _HEADER + registers)
    return int(is_changed)


@command("pfcount", -2, all_keys, "Estimate the number of distinct elements", right=READ)
def pfcount(c: Context, *keys: bytes) -> Reply:
    """PFCOUNT key [key ...]"""
    return _estimate(_merged(c, keys))


@command("pfmerge", -2, all_keys, "Store the union of HyperLogLogs", right=WRITE)
def pfmerge(c: Context, target: bytes, *sources: bytes) -> Reply:
    """PFMERGE target [source ...]"""
    c.update(target, _HEADER + _merged(c, (target, *sources)))
    return OK


def _merged(c: Context, keys: Iterable[bytes]) -> bytes:
    even = odd = 0
    for key in dict.fromkeys(keys):
        if (registers := _registers(c, key)) is not None:
            whole = int.from_bytes(registers, "little")
            even, odd = _maxima(even, whole & _EVEN), _maxima(odd, whole >> 6 & _EVEN)
    return (even | odd << 6).to_bytes(_BYTES - len(_HEADER), "little")


def _maxima(one: int, other: int) -> int:
    """Return the larger of each pair of registers. One subtraction clears the carry bit where `other` is larger."""
    carries = (one | _CARRIES) - other & _CARRIES
    return other ^ (one ^ other) & carries - (carries >> 6)


def _estimate(registers: bytes) -> int:
    """Estimate the number of distinct elements from the registers of a HyperLogLog.

    It uses the estimator of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).
    """
    whole = int.from_bytes(registers, "little")
    groups = [(whole >> shift).to_bytes(len(registers), "little")[::3] for shift in (0, 6, 12, 18)]
    ranks = b"".join(groups).translate(bytes(range(64)) * 4)
    counts = [ranks.count(rank) for rank in range(_RANK_MAX + 1)]
    total = _REGISTERS * _tau(1 - counts[_RANK_MAX] / _REGISTERS)
    for rank in range(_RANK_MAX - 1, 0, -1):
        total = (total + counts[rank]) / 2
    total += _REGISTERS * _sigma(counts[0] / _REGISTERS)
    return min(round(_REGISTERS * _REGISTERS / (2 * log(2) * total)), INT_MAX) if total else INT_MAX


def _sigma(x: float) -> float:
    if x == 1:
        return float("inf")
    factor, result, before = 1.0, x, -1.0
    while result != before:
        x, before = x * x, result
        result += x * factor
        factor *= 2
    return result


def _tau(x: float) -> float:
    if x in (0.0, 1.0):
        return 0.0
    factor, result, before = 1.0, 1 - x, -1.0
    while result != before:
        x, before, factor = x**0.5, result, factor / 2
        result -= (1 - x) ** 2 * factor
    return result / 3
