"""Approximate counts of different elements. A HyperLogLog is a string with 16,384 registers of 6 bits, as in Redis."""

from collections.abc import Iterable, Sequence
from math import log
from typing import Final

from zkv.gateway.redis.commands.needs import READ, WRITE
from zkv.gateway.redis.commands.registry import Context, all_keys, command, first_key
from zkv.gateway.redis.replies import OK, RedisError, Reply

_REGISTERS: Final = 1 << 14
_HEADER: Final = b"HYLL" + bytes(12)
_BYTES: Final = len(_HEADER) + _REGISTERS * 6 // 8
_MASK: Final = 2**64 - 1
_RANK_MAX: Final = 64 - 14 + 1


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


def _registers(c: Context, key: bytes) -> list[int] | None:
    value = c.string(key)
    if value is None:
        return None
    if value[:4] != _HEADER[:4] or len(value) != _BYTES:
        raise RedisError("WRONGTYPE Key is not a valid HyperLogLog string value.")
    registers: list[int] = []
    for at in range(len(_HEADER), _BYTES, 3):
        group = int.from_bytes(value[at : at + 3], "little")
        registers += [group >> shift & 63 for shift in (0, 6, 12, 18)]
    return registers


def _store(c: Context, key: bytes, registers: Sequence[int]) -> None:
    groups = [
        (a | b << 6 | d << 12 | e << 18).to_bytes(3, "little")
        for a, b, d, e in zip(*(registers[start::4] for start in range(4)), strict=True)
    ]
    c.update(key, _HEADER + b"".join(groups))


@command("pfadd", -2, first_key, "Add elements to a HyperLogLog", right=WRITE)
def pfadd(c: Context, key: bytes, *elements: bytes) -> Reply:
    """PFADD key [element ...]"""
    stored = _registers(c, key)
    registers = stored or [0] * _REGISTERS
    is_changed = stored is None
    for element in elements:
        hashed = _hash(element)
        rest = hashed >> 14 | 1 << 50
        rank = (rest & -rest).bit_length()
        if rank > registers[hashed & (_REGISTERS - 1)]:
            registers[hashed & (_REGISTERS - 1)] = rank
            is_changed = True
    if is_changed:
        _store(c, key, registers)
    return int(is_changed)


@command("pfcount", -2, all_keys, "Estimate the number of distinct elements", right=READ)
def pfcount(c: Context, *keys: bytes) -> Reply:
    """PFCOUNT key [key ...]"""
    return _estimate(_merged(c, keys))


@command("pfmerge", -2, all_keys, "Store the union of HyperLogLogs", right=WRITE)
def pfmerge(c: Context, target: bytes, *sources: bytes) -> Reply:
    """PFMERGE target [source ...]"""
    _store(c, target, _merged(c, (target, *sources)))
    return OK


def _merged(c: Context, keys: Iterable[bytes]) -> list[int]:
    result = [0] * _REGISTERS
    for key in keys:
        registers = _registers(c, key)
        if registers is not None:
            result = list(map(max, result, registers))
    return result


def _estimate(registers: Sequence[int]) -> int:
    """The estimator of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017)."""
    counts = [0] * (_RANK_MAX + 1)
    for rank in registers:
        counts[rank] += 1
    total = _REGISTERS * _tau(1 - counts[_RANK_MAX] / _REGISTERS)
    for rank in range(_RANK_MAX - 1, 0, -1):
        total = (total + counts[rank]) / 2
    total += _REGISTERS * _sigma(counts[0] / _REGISTERS)
    return round(_REGISTERS * _REGISTERS / (2 * log(2) * total)) if total != float("inf") else 0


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
