"""Key groups of a range table with a delimiter: the keys that are equal up to and including the first delimiter.

A key group normally lies in one shard. A shard begins inside one only on request, which the gateways make for their own
tables. That key group is then "cut", and splits as other keys do. A key without a delimiter is a key group of its own.
"""

from zkv.core.shardmap.partitioner import after_prefix


def group_start(key: bytes, delimiter: bytes) -> bytes:
    """Return the lowest possible key of the key group that has this key. The delimiter must not be empty."""
    position = key.find(delimiter)
    return key[: position + 1] if position >= 0 else key


def group_end(key: bytes, delimiter: bytes) -> bytes:
    """Return the lowest key above the key group of this key; b"" if there is none."""
    return after_prefix(group_start(key, delimiter)) if delimiter in key else key + b"\0"


def cut_groups(start: bytes, end: bytes, delimiter: bytes) -> tuple[bytes, ...]:
    """For each border of the shard [start, end) that cuts a key group, return the lowest key of that key group."""
    borders = (start, end) if delimiter else ()
    return tuple([group for border in borders if (group := group_start(border, delimiter)) != border])


def unit_start(key: bytes, delimiter: bytes, cut: tuple[bytes, ...]) -> bytes:
    """Return the lowest key that no split separates from `key`: the start of its key group.

    It is `key` itself without a delimiter, or in one of the `cut` key groups (see `cut_groups`).
    """
    return key if not delimiter or key.startswith(cut) else group_start(key, delimiter)


def split_key_between_groups(at: bytes, start: bytes, end: bytes, delimiter: bytes) -> bytes:
    """Return the key nearest to `at` at which the shard [start, end) can be split. b"": it has one key group.

    It is the beginning of the key group of `at`, or of the next key group if the shard begins there. Without a
    delimiter, and in a cut key group, it is `at`. Nodes that know the table choose such a beginning already.
    """
    if not delimiter or not at or at.startswith(cut_groups(start, end, delimiter)):
        return at
    first = group_start(at, delimiter)
    if first > start:
        return first
    after = group_end(at, delimiter)
    return after if after and (not end or after < end) else b""


def key_text(key: bytes) -> str:
    """Return the key in quotes, for messages."""
    return repr(key.decode(errors="backslashreplace"))
