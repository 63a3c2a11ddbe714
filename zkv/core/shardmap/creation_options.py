"""Options of a table that the nonce of its creation contains.

The shard map has no fields for these options, but every process keeps the nonce. A nonce is
random in its lowest 62 bits. If bit 62 is set, the lowest 10 bits are options instead.
"""

from typing import Final

_HAS_OPTIONS: Final = 1 << 62
_REPLICAS_GROW: Final = 1 << 9
_DELIMITER: Final = (1 << 9) - 1  # the delimiter + 1; 0: none
_OPTIONS: Final = (1 << 10) - 1


def with_options(nonce: int, *, replicas_grow: bool, delimiter: bytes = b"") -> int:
    """Return the nonce of a table with these options.

    `replicas_grow`: the table has as many replicas as the cluster can hold, up to the default number. `delimiter`: the
    byte that ends the common part of a key group.
    """
    if not replicas_grow and not delimiter:
        return nonce
    options = (_REPLICAS_GROW if replicas_grow else 0) | (delimiter[0] + 1 if delimiter else 0)
    return nonce & ~_OPTIONS | _HAS_OPTIONS | options


def replicas_grow(nonce: int) -> bool:
    """Whether the table that was created with this nonce gets more replicas as nodes join.

    The nonce contains the table's options. The default table has the nonce 0, and does get more replicas.
    """
    return nonce == 0 or (bool(nonce & _HAS_OPTIONS) and bool(nonce & _REPLICAS_GROW))


def delimiter_of(nonce: int) -> bytes:
    """Return the delimiter of key groups that a table's creation nonce contains, or b"" if it contains none."""
    number = nonce & _DELIMITER if nonce & _HAS_OPTIONS else 0
    return bytes([number - 1]) if 0 < number <= 256 else b""
