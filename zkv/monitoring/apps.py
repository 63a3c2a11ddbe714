"""Finds the apps that have jobs, cached results or tenants. The cluster keeps no list of them.

The search reads one row, and then jumps to the next key with which an app can begin. So it needs about one read for
each app, database and shard, whatever they store, and one for each old collection with a random id. Other apps can lie
between the partitions of an app with tenants. The search reads all those gaps in one round trip.
"""

from bisect import bisect_right
from itertools import pairwise
from typing import Final

from zkv.core.apps.queues.rows import Span
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import Scan, encode_cursor
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import apps
from zkv.core.shardmap.partitioner import after_prefix

_PLACES: Final = range(16**apps.DIGITS)
_END: Final = b"g"  # follows all hexadecimal digits
SECTIONS: Final = [Span(*pair) for pair in pairwise([b"", *map(str.encode, apps.SPLITS), _END])]


def all_apps() -> Steps[list[str]]:
    """Return the sorted names of all apps."""
    found = set[str]()
    yield from concurrently([search_apps(section, found) for section in SECTIONS])
    return sorted(found)


def search_apps(section: Span, found: set[str]) -> Steps[None]:
    """Add each app in one of the SECTIONS to `found`, as soon as it is read."""
    spans = [section]
    while spans:
        reads, left = (yield from concurrently([find_app(*span) for span in spans])), []
        for (owner, start), span in zip(reads, spans, strict=True):
            found.update([apps.app_in(owner)] if owner else [])
            left += [] if start is None else _beside_partitions(owner, Span(start, span.end))
        spans = left


def find_app(start: bytes, end: bytes = _END) -> Steps[tuple[str, bytes | None]]:
    """Read once. Return the name of an app or a partition or "", and the next `start`, or None at the `end`."""
    cursor = encode_cursor(start, reverse=False)
    request = Scan(apps.TABLE, end=end, cursor=cursor, page_size=1, headers=True).next_request()
    assert request is not None
    page = yield from result_of(request)
    key = page.rows[0][0] if page.rows else page.position or b""  # a page can end among deleted rows
    owner = apps.partition_of(key) or apps.app_of(key)
    if owner and key.startswith(apps.app_prefix(owner)):
        return owner, after_prefix(apps.app_prefix(owner))
    if page.position is None:
        return "", None
    place = bisect_right(_PLACES, page.position, key=lambda place: after_prefix(_apps_at(place)))
    return "", max(page.position, _apps_at(place)) if place in _PLACES else None


def _beside_partitions(owner: str, span: Span) -> list[Span]:
    """The parts of a span that are in no partition of the same app, if the `owner` of the last row is a partition."""
    app = apps.app_in(owner)
    prefixes = [*map(apps.app_prefix, apps.partitions(app))] if owner != app else []
    starts, ends = [span.start, *map(after_prefix, prefixes)], [*prefixes, span.end]
    gaps = [Span(max(start, span.start), min(end, span.end)) for start, end in zip(starts, ends, strict=True)]
    return [gap for gap in gaps if gap.start < gap.end]


def _apps_at(place: int) -> bytes:
    return b"%0*x." % (apps.DIGITS, place)
