"""Random values of all decoded types, with a preference for limits, and mutations of their encoded bytes."""

import random
from collections.abc import Callable
from functools import lru_cache

import msgspec

_EDGES = (0, 1, -1, 2**7, 2**15, 2**31 - 1, 2**31, 2**32 - 1, 2**62 - 1, 2**63 - 1, -(2**63), 2**64 - 1)
_DEPTH_MAX = 6  # nesting of values; deeper ones have minimum size
_ITEMS = (0, 0, 1, 1, 2, 3)
# Msgpack headers that announce far more than follows: arrays, maps, strings, bytes and extensions of up to 4 GiB.
_OVERSIZED_HEADERS = (
    b"\xdd\xff\xff\xff\xff",
    b"\xdc\xff\xff",
    b"\xdf\xff\xff\xff\xff",
    b"\xdb\xff\xff\xff\xff",
    b"\xc6\xff\xff\xff\xff",
    b"\xc5\xff\xff",
    b"\xc9\xff\xff\xff\xff\x01",
    b"\xda\xff\xff",
    b"\xd9\xff",
)
_NEST = (b"\x91", b"\x81", b"\x92\xc0", b"\xdd\x00\x00\x00\x01", b"\x82\xa0\xc0\xa0")


_type_info = lru_cache(msgspec.inspect.type_info)


class RandomValues:
    """Generates values and mutated bytes from one random generator."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng

    def value(self, kind: object) -> object:
        """Return a value of the type, within its bounds."""
        return self._value(_type_info(kind), 0)

    def mutated(self, frame: bytes, other: bytes) -> bytes:
        """Return the frame after one to four mutations. Some of them insert parts of `other`."""
        for _ in range(self._rng.randint(1, 4)):
            frame = self._rng.choice(_MUTATIONS)(self._rng, frame, other)
        return frame

    def _value(self, kind: msgspec.inspect.Type, depth: int) -> object:
        rng = self._rng
        match kind:
            case msgspec.inspect.IntType():
                return self._integer(kind)
            case msgspec.inspect.BytesType() | msgspec.inspect.StrType():
                length_min, length_max = kind.min_length or 0, kind.max_length if kind.max_length is not None else 64
                size = min(length_max, max(length_min, rng.choice((0, 1, 2, 8, 16, 40))))
                if isinstance(kind, msgspec.inspect.BytesType):
                    return rng.randbytes(size)
                return self._text(kind, size)
            case msgspec.inspect.VarTupleType():
                length_min, length_max = kind.min_length or 0, kind.max_length if kind.max_length is not None else 8
                count = min(length_max, max(length_min, 0 if depth > _DEPTH_MAX else rng.choice(_ITEMS)))
                return tuple([self._value(kind.item_type, depth + 1) for _ in range(count)])
            case msgspec.inspect.DictType():
                keys = [self._value(kind.key_type, depth + 1) for _ in range(rng.randrange(4))]
                return {key: self._value(kind.value_type, depth + 1) for key in keys}
            case msgspec.inspect.TupleType():
                return tuple([self._value(item, depth + 1) for item in kind.item_types])
            case msgspec.inspect.UnionType():
                return self._value(rng.choice(kind.types), depth + 1)
            case msgspec.inspect.StructType() | msgspec.inspect.NamedTupleType() | msgspec.inspect.DataclassType():
                return kind.cls(*[self._value(field.type, depth + 1) for field in kind.fields])
            case msgspec.inspect.EnumType():
                return rng.choice(list(kind.cls))
            case msgspec.inspect.LiteralType():
                return rng.choice(list(kind.values))
            case msgspec.inspect.BoolType():
                return rng.random() < 0.5
            case msgspec.inspect.FloatType():
                return rng.choice((0.0, -1.5, 1e308, float("inf")))
            case msgspec.inspect.NoneType():
                return None
            case _:
                raise AssertionError(f"unknown type: {kind}")

    def _integer(self, kind: msgspec.inspect.IntType) -> int:
        low = -(2**63) if kind.ge is None else kind.ge
        high = 2**63 - 1 if kind.le is None else kind.le
        low = low if kind.gt is None else max(low, kind.gt + 1)
        high = high if kind.lt is None else min(high, kind.lt - 1)
        candidates = [edge for edge in (*_EDGES, low, high) if low <= edge <= high]
        return self._rng.choice(candidates) if self._rng.random() < 0.5 else self._rng.randint(low, high)

    def _text(self, kind: msgspec.inspect.StrType, size: int) -> str:
        if kind.pattern is not None:
            return "learn" if "learn" in kind.pattern else "node-1"
        return "".join(self._rng.choices("az09-\x00\u00e9\u20ac\U0001f600", k=size))


def _flip(rng: random.Random, frame: bytes, other: bytes) -> bytes:
    position = rng.randrange(len(frame) + 1)
    return frame[:position] + bytes([rng.randrange(256)]) + frame[position + 1 :]


def _bit(rng: random.Random, frame: bytes, other: bytes) -> bytes:
    if not frame:
        return b"\x00"
    position = rng.randrange(len(frame))
    return frame[:position] + bytes([frame[position] ^ 1 << rng.randrange(8)]) + frame[position + 1 :]


def _cut(rng: random.Random, frame: bytes, other: bytes) -> bytes:
    return frame[: rng.randrange(len(frame) + 1)]


def _without(rng: random.Random, frame: bytes, other: bytes) -> bytes:
    start = rng.randrange(len(frame) + 1)
    return frame[:start] + frame[start + rng.choice((1, 2, 5, 9)) :]


def _insert(rng: random.Random, frame: bytes, other: bytes) -> bytes:
    position = rng.randrange(len(frame) + 1)
    return frame[:position] + rng.randbytes(rng.choice((1, 2, 5, 9))) + frame[position:]


def _repeat(rng: random.Random, frame: bytes, other: bytes) -> bytes:
    start = rng.randrange(len(frame) + 1)
    part = frame[start : start + rng.choice((1, 3, 10, 100))]
    return frame[:start] + part * rng.choice((2, 3, 50)) + frame[start:] if len(frame) < 10_000 else frame


def _splice(rng: random.Random, frame: bytes, other: bytes) -> bytes:
    return frame[: rng.randrange(len(frame) + 1)] + other[rng.randrange(len(other) + 1) :]


def _insert_oversized_header(rng: random.Random, frame: bytes, other: bytes) -> bytes:
    position = rng.randrange(len(frame) + 1)
    return frame[:position] + rng.choice(_OVERSIZED_HEADERS) + frame[position + rng.choice((0, 1, 5)) :]


def _nest(rng: random.Random, frame: bytes, other: bytes) -> bytes:
    position = rng.randrange(len(frame) + 1)
    deep = rng.choice(_NEST) * rng.choice((3, 50, 50, 5_000))
    return frame[:position] + deep + frame[position:] if len(frame) < 10_000 else frame


def _random_bytes(rng: random.Random, frame: bytes, other: bytes) -> bytes:
    return rng.randbytes(rng.choice((0, 1, 3, 20, 200)))


_MUTATIONS: tuple[Callable[[random.Random, bytes, bytes], bytes], ...] = (
    *(_flip, _flip, _bit, _bit, _bit, _cut, _without, _insert, _repeat, _splice, _insert_oversized_header, _nest),
    _random_bytes,
)
