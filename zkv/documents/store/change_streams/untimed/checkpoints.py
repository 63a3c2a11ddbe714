"""Begins a stream at a stamp of release 0.6.0, or at another time from before the first commit times.

Each minute, the streams of that release store their position under a stamp. A later stream begins at such a checkpoint.
While the releases are mixed, upgraded gateways store the same rows, so that each gateway accepts the times of all.
"""

from contextlib import suppress
from typing import Final

from zkv.core.commit_times import wall_ms_at
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.documents.store.catalogue.catalogue import read_rows, rows_with_prefix
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.change_streams.options import Scope
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.change_streams.untimed.stamps import is_surely_stamp, tag_of
from zkv.documents.store.change_streams.untimed.start_now import start_without_times
from zkv.documents.store.changes.cluster_time import is_built
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import CATALOGUE_CHECKPOINTS
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import KEEP_CHANGES_S
from zkv.errors import ZkvError

_WRONG_CLOCK: Final = CATALOGUE_CHECKPOINTS + b"\0w"  # up to its value, the gateways' clocks have differed too much
_SKEW_MS: Final = 60_000  # otherwise their stamps differ by less
_LAST_READING: Final = CATALOGUE_CHECKPOINTS + b"\0g%d"  # by tag; release 0.6.0 refuses much later stamps
_OF_ALL: Final = CATALOGUE_CHECKPOINTS + b"\0\0"  # the checkpoints of streams that read the whole table
_TTL_MS: Final = round(KEEP_CHANGES_S * 1_000)


def store_checkpoint(state: StoreState, scope: Scope, prefix: bytes) -> Steps[None]:
    """While the releases are mixed, store the present position of a stream once a minute. Errors are ignored."""
    clock, name = state.catalogue.clock, _name_of(scope) if prefix else _OF_ALL
    if not clock.is_mixed() or not clock.is_due(name + prefix, state.environment().now_ms):
        return
    clock.wants_stamps = True
    with suppress(ZkvError):
        start = yield from start_without_times(scope, prefix)
        named = (yield from state.catalogue.without_view(Namespace(*scope))) if prefix else None
        if prefix and (named is None or named.id != prefix):  # the stream has yet to reach a drop or a rename
            return
        is_alone = not clock.own_commits.has_other_gateways()
        value = encode({"prefix": prefix, "cursor": start.cursor, "returned": start.returned, "alone": is_alone})
        checkpoint = PutWithTtl(name + state.catalogue.stamp().to_bytes(8), value, _TTL_MS)
        yield requests.write([checkpoint, PutWithTtl(CATALOGUE_CHECKPOINTS, b"", _TTL_MS), _reading(state)])


def learn_of_streams(state: StoreState) -> Steps[None]:
    """While the releases are mixed and checkpoints exist, turn on stamps, and store a reading of the clock."""
    clock = state.catalogue.clock
    if not clock.is_mixed():
        clock.wants_stamps = False
    elif (yield from read_rows([CATALOGUE_CHECKPOINTS]))[CATALOGUE_CHECKPOINTS] is not None:
        clock.wants_stamps = True
        yield requests.write([_reading(state)])


def is_stamp(time: int) -> Steps[bool]:
    """Whether this time comes from a gateway's clock, so that it cannot be compared with commit times."""
    if not tag_of(time) or is_surely_stamp(time):
        return is_surely_stamp(time)
    (reading,) = (yield from read_rows([_LAST_READING % tag_of(time)])).values()
    return reading is not None and wall_ms_at(time) <= int(reading.value) + _SKEW_MS


def start_at_checkpoint(scope: Scope, time: int) -> Steps[ResumeToken | None]:
    """Return the token of the last checkpoint that is surely before this time, or None."""
    rows = yield from rows_with_prefix(_OF_ALL)
    if scope.collection:
        rows += yield from rows_with_prefix(_name_of(scope))
    stored = {int.from_bytes(key[-8:]): value for key, _, value in rows}
    earlier = [stamp for stamp in stored if _is_surely_earlier(stamp, stored[stamp], time)]
    if not earlier:
        return None
    wrong = (yield from read_rows([_WRONG_CLOCK]))[_WRONG_CLOCK]
    if wrong is not None and wall_ms_at(time) <= int(wrong.value):
        return None
    fields = decode(stored[max(earlier)])
    return ResumeToken(fields["cursor"], fields["prefix"], str(scope), fields.get("returned", ""))


def _is_surely_earlier(stamp: int, checkpoint: bytes, time: int) -> bool:
    if wall_ms_at(stamp) < wall_ms_at(time) - _SKEW_MS:
        return True
    if is_built(time):
        return stamp <= time and bool(decode(checkpoint).get("alone"))
    return stamp <= time and tag_of(stamp) == tag_of(time)


def _name_of(scope: Scope) -> bytes:
    return CATALOGUE_CHECKPOINTS + "\0".join(scope).encode() + b"\0"


def _reading(state: StoreState) -> PutWithTtl:
    return PutWithTtl(_LAST_READING % tag_of(state.catalogue.stamp()), b"%d" % state.environment().now_ms, _TTL_MS)
