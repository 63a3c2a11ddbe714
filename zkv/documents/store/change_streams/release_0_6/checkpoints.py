"""Begins a stream at a time from before the first commit times, at a position that release 0.6.0 has stored.

Its streams stored such a checkpoint each minute, under a stamp of their gateway's clock. The new stream repeats the
events between the checkpoint and the time.
"""

from typing import Final

from zkv.core.commit_times import wall_ms_at
from zkv.documents.store.catalogue.catalogue import read_rows, rows_with_prefix
from zkv.documents.store.change_streams.options import Scope
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.layout.bson_codec import decode
from zkv.documents.store.layout.keys import CATALOGUE_CHECKPOINTS
from zkv.documents.store.layout.requests import Steps

_WRONG_CLOCK: Final = CATALOGUE_CHECKPOINTS + b"\0w"  # up to its value, the gateways' clocks have differed too much
_SKEW_MS: Final = 60_000  # otherwise their stamps differ by less
_TAG_BITS: Final = 0xFFFC  # they name the gateway of a stamp


def start_at_checkpoint(scope: Scope, time: int) -> Steps[ResumeToken | None]:
    """Return the token of the last checkpoint that is surely before this time, or None."""
    rows = yield from rows_with_prefix(CATALOGUE_CHECKPOINTS + b"\0\0")
    if scope.collection:
        rows += yield from rows_with_prefix(CATALOGUE_CHECKPOINTS + "\0".join(scope).encode() + b"\0")
    stored = {int.from_bytes(key[-8:]): value for key, _, value in rows}
    earlier = [stamp for stamp in stored if _is_surely_earlier(stamp, time)]
    if not earlier:
        return None
    wrong = (yield from read_rows([_WRONG_CLOCK]))[_WRONG_CLOCK]
    if wrong is not None and wall_ms_at(time) <= int(wrong.value):
        return None
    fields = decode(stored[max(earlier)])
    return ResumeToken(fields["cursor"], fields["prefix"], str(scope), fields.get("returned", ""))


def _is_surely_earlier(stamp: int, time: int) -> bool:
    if stamp & _TAG_BITS == time & _TAG_BITS:
        return stamp <= time
    return wall_ms_at(stamp) < wall_ms_at(time) - _SKEW_MS
