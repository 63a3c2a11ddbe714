"""Changes valid requests: their bytes, and the values in their JSON or BSON."""

import copy
import math
import random
from collections.abc import Iterator, Sequence
from typing import Any

INTEGERS = (0, 1, -1, 2, -2, 3, 7, 64, 65, 2**16, 2**20, 2**31 - 1, 2**31, -(2**31), 2**32, 2**53, 2**63 - 1, -(2**63))
FLOATS = (0.0, -0.0, 0.5, -1.5, 1e-320, 1e18, 1e19, 1e308, -1e308, math.inf, -math.inf, math.nan)
TEXTS = (
    *("", " ", "a", ".", "..", "a.", ".a", "a.0", "a.-1", "a.999999999", "*", "[", "(", "\\", "%", "%ff", "{", "/"),
    *("\n", "a\n", "a\r\nb", "\x00", "a\x00b", "\x1b[2J", "é", "ß", "İ", "٣", "²", "😀", "a" * 300, "a" * 70_000),
    *("0", "-0", "+1", "1_0", " 1", "0x10", "1.", "1e400", "1e-400", "1e999999999", "nan", "inf", "-inf", "9" * 5_000),
    *map(str, (*INTEGERS, 2**63, 2**64 - 1, 2**64)),
)
_SIZES = (b"\xff\xff\xff\x7f", b"\xff\xff\xff\xff", b"\x00\x00\x00\x00", b"-1", b"99999999", b"9" * 30, b"\r\n", b"\n")


def damaged(rng: random.Random, data: bytes, other: bytes, *, keeps_size: bool = False) -> bytes:
    """The bytes with up to three changes. Parts of `other` can be among them."""
    for _ in range(rng.choice((1, 1, 2, 3))):
        start, begin = rng.randrange(len(data) + 1), rng.randrange(len(other) + 1)
        part = rng.choice(
            (
                rng.randbytes(rng.choice((1, 1, 2, 8))),
                bytes([rng.randrange(20)]),  # a type of BSON
                rng.choice(_SIZES),
                other[begin : begin + rng.choice((4, 30, 300))],
                data[start : start + rng.choice((1, 4, 30))] * rng.choice((2, 50, 3_000)),
                b"",
            )
        )
        if keeps_size:
            data = (data[:start] + part[:8] + data[start + len(part[:8]) :])[: len(data)]
        else:
            data = data[:start] + part + data[start + rng.choice((0, 1, len(part), 5, len(data))) :]
    return data


def places(value: Any) -> Iterator[tuple[Any, Any]]:
    """Each container in a value with each of its keys."""
    pending = [value]
    while pending:
        container = pending.pop()
        for key in container if isinstance(container, dict) else range(len(container)):
            yield container, key
            if isinstance(container[key], dict | list):
                pending.append(container[key])


class Trees:
    """Changes nested values. `samples` give the names and the values to put in, beside `edges`."""

    def __init__(self, samples: Sequence[Any], edges: Sequence[Any]) -> None:
        found = [*places(list(samples))]
        self._names = sorted({key for _, key in found if isinstance(key, str)})
        self._parts = [container[key] for container, key in found]
        self._edges = (None, True, False, [], {}, [[]], [None], *INTEGERS, *FLOATS, *TEXTS, *edges)

    def changed(self, rng: random.Random, value: Any) -> Any:
        """A copy with up to four changes."""
        value = copy.deepcopy(value)
        for _ in range(rng.choice((1, 1, 1, 2, 4))):
            if found := [*places(value)]:
                self._change(rng, *rng.choice(found))
        return value

    def _change(self, rng: random.Random, container: Any, key: Any) -> None:
        old, kind = container[key], rng.random()
        new = copy.deepcopy(rng.choice(self._edges if rng.random() < 0.7 else self._parts))
        name = rng.choice(self._names) if rng.random() < 0.85 else rng.choice(TEXTS).replace("\x00", "")
        if kind < 0.55:
            container[key] = new
        elif kind < 0.61:
            del container[key]
        elif kind < 0.72 and isinstance(container, dict):
            items = [(name if one == key else one, value) for one, value in container.items()]
            container.clear()
            container.update(items)
        elif kind < 0.82 and isinstance(container, dict):
            container[name] = new
        elif kind < 0.82:
            container.insert(key, new)
        elif kind < 0.97:
            container[key] = rng.choice(([old], [old, new], [new, old], {name: old}, {name: [old, new]}))
        else:
            container[key] = _nested(rng, old, name)


def _nested(rng: random.Random, value: Any, name: str) -> Any:
    is_list = rng.random() < 0.4
    for _ in range(rng.choice((20, 99, 210))):
        value = [value] if is_list else {name: value}
    return value
