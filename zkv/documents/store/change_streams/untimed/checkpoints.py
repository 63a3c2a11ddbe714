"""Begins a stream at a stamp of release 0.6.0, or at another time from before the first commit times.

Each minute, the streams of that release stored their position under a stamp. Gateways of release 0.7.0 did so
beside it. A later stream begins at such a checkpoint.
"""

from typing import Final

from zkv.core.commit_times import wall_ms_at
from zkv.documents.store.catalogue.catalogue import read_rows, rows_with_prefix
from zkv.documents.store.change_streams.options import Scope
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.change_streams.untimed.stamps import is_surely_stamp, tag_of
from zkv.documents.store.changes.cluster_time import is_built
from zkv.documents.store.layout.bson_codec import decode
from zkv.documents.store.layout.keys import CATALOGUE_CHECKPOINTS
from zkv.documents.store.layout.requests import Steps

_WRONG_CLOCK: Final = CATALOGUE_CHECKPOINTS + b"\0w"  # up to its value, the gateways' clocks have differed too much
_SKEW_MS: Final = 60_000  # otherwise their stamps differ by less
_LAST_READING: Final = CATALOGUE_CHECKPOINTS + b"\0g%d"  # by tag
_OF_ALL: Final = CATALOGUE_CHECKPOINTS + b"\0\0"  # the checkpoints of streams that read the whole table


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
