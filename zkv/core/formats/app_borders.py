"""Which borders of shards in the table `documents` keep the key groups of an app, a database or a tenant together.

A partition has its own digits, so a border between apps also lies between partitions. A commit of a tenant uses the
catalogue and the queues at the start of its partition. So each border inside a partition divides the commits of all
tenants above it.
"""

import re
from typing import Final

from zkv.core.formats.apps import DIGITS, partition_of
from zkv.core.formats.tenants import data_prefix_of

_DIGITS: Final = re.compile(rb"[0-9a-f]{%d}" % DIGITS)
# At a bucket, or at a cut. The longer id of a tenant's collection does not match, because other tenants follow it.
_IN_COLLECTION: Final = re.compile(rb"[0-9a-f]{16}(?:!?[0-9a-f]/|/.)", re.DOTALL)


def border_between_apps(previous: bytes, key: bytes) -> bytes:
    """Return the border above `previous` and below all keys of the app that has `key`, or b"" if there is none."""
    digits = key[:DIGITS]
    return digits if previous < digits and _DIGITS.match(digits) else b""


def border_between_tenants(previous: bytes, key: bytes) -> bytes:
    """Return the border below the data of the tenant that has `key`, or b"" unless `previous` has an earlier tenant."""
    prefix = data_prefix_of(key)
    return prefix if previous < prefix and data_prefix_of(previous) else b""


def outside_partitions(border: bytes) -> bytes:
    """Return the border, or the start of its partition if it lies inside one."""
    return border[:DIGITS] if partition_of(border) else border


def can_divide_app(border: bytes) -> bool:
    """Whether the border can separate key groups of one app. One inside a sharded or cut collection does not count."""
    return len(border) > DIGITS and _DIGITS.match(border) is not None and _IN_COLLECTION.match(border) is None
