"""Stores which times a gateway has given out after it opened a change stream (rule 97).

For example, a program opens the first stream, sends `ping`, and begins a second stream at the time of that reply.
The shards lack the changes of the seconds before that time. But these have preceded the reply, so they are not needed.

A row's key has the gateway's tag, the watched prefix and a floor. Its value is a time up to which all commits with that
prefix had happened before the gateway gave out a time from that floor on. A missing row can only cause a refusal.
"""

from contextlib import suppress
from typing import Final

from zkv.core.client.steps import TimeLimited
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.documents.store.catalogue.catalogue import rows_with_prefix
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.changes.cluster_time import OF_CLUSTER
from zkv.documents.store.changes.feed import feed_after
from zkv.documents.store.changes.inexact_times import gateway_of
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.keys import CATALOGUE_OPENED
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import KEEP_CHANGES_S
from zkv.errors import ZkvError

_TTL_MS: Final = round(KEEP_CHANGES_S * 1_000)
_WAIT_MS: Final = 2_000  # for each step, because a stream must resume although a shard is unavailable


def store_opening(state: StoreState, scope: str, prefix: bytes) -> Steps[None]:
    """Store the row for a stream that begins or resumes, unless this gateway has done so lately. Errors are ignored."""
    clock, now_ms = state.catalogue.clock, state.environment().now_ms
    if clock.inexact.tag is None:
        return
    name = _name_of(clock.inexact.tag, prefix)
    if not clock.is_due(name + scope.encode(), now_ms):  # also after a rename
        return
    feed = feed_after(prefix, None)
    with suppress(ZkvError):
        yield TimeLimited(feed.start_request(), _WAIT_MS / 1_000)
        latest = feed.kept_after
        while feed.is_timed and feed.resolved < latest and state.environment().now_ms < now_ms + _WAIT_MS:
            yield TimeLimited(feed.next_request(until=latest), _WAIT_MS / 1_000)
        if feed.is_timed:
            resolved = min(feed.resolved, latest)
            key = name + clock.inexact.raise_floor(resolved, OF_CLUSTER).to_bytes(8)
            yield TimeLimited(requests.write([PutWithTtl(key, resolved.to_bytes(8), _TTL_MS)]), _WAIT_MS / 1_000)


def resolved_before(prefix: bytes, time: int) -> Steps[int]:
    """Return up to which time the commits with this prefix have surely preceded the reply with `time`, or 0."""
    rows = yield from rows_with_prefix(_name_of(gateway_of(time), prefix))
    if prefix:
        rows += yield from rows_with_prefix(_name_of(gateway_of(time), b""))
    return max([int.from_bytes(value) for key, _, value in rows if int.from_bytes(key[-8:]) <= time], default=0)


def _name_of(tag: int, prefix: bytes) -> bytes:
    return CATALOGUE_OPENED + tag.to_bytes(2) + bytes([len(prefix)]) + prefix
