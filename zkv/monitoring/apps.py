"""Finds the apps that have jobs or cached results. The cluster keeps no list of them.

The search reads one row, and then jumps to the next key with which an app can begin. So it needs about one read for
each app, database and shard, whatever they store, and one for each old collection with a random id.
"""

from bisect import bisect_right
from typing import Final

from zkv.core.client.scan import Scan, encode_cursor
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import apps
from zkv.core.shardmap.partitioner import after_prefix

_PLACES: Final = range(16**apps.DIGITS)


def find_app(start: bytes) -> Steps[tuple[str, bytes | None]]:
    """Read once from `start` on. Return the name of an app or "", and the next `start`, or None at the end."""
    request = Scan(apps.TABLE, cursor=encode_cursor(start, reverse=False), page_size=1, headers=True).next_request()
    assert request is not None
    page = yield from result_of(request)
    key = page.rows[0][0] if page.rows else page.position or b""  # a page can end among deleted rows
    app = apps.app_of(key)
    if app and key.startswith(apps.app_prefix(app)):
        return app, after_prefix(apps.app_prefix(app))
    if page.position is None:
        return "", None
    place = bisect_right(_PLACES, page.position, key=lambda place: after_prefix(_apps_at(place)))
    return "", max(page.position, _apps_at(place)) if place in _PLACES else None


def _apps_at(place: int) -> bytes:
    return b"%0*x." % (apps.DIGITS, place)
