"""Finds where a change stream without a resume token or a time begins, while a shard gives no times.

The shards give their positions at different moments, so a commit can have steps on both sides of a cursor. Such a
commit was decided before the last shard answered. A second cursor therefore lies after all of its steps (rule 32), and
the stream skips those. A third cursor tells it from a later commit that only the second cursor divides.
"""

from contextlib import suppress
from typing import Final

from zkv.core.client.changefeeds.cursor import decode_cursor, encode_cursor
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.store.change_streams.options import Scope
from zkv.documents.store.change_streams.resume_tokens import ResumeToken, collection_in
from zkv.documents.store.change_streams.untimed.progress import moved
from zkv.documents.store.change_streams.untimed.whole_commits import SeenSteps
from zkv.documents.store.changes.feed import RowFeed, present_position
from zkv.documents.store.changes.transaction_steps import step_in
from zkv.documents.store.layout.keys import INDEXES, SLASH
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS
from zkv.documents.store.layout.requests import Steps
from zkv.errors import HistoryGone, NoSuchTable, Unavailable

_TRIES: Final = 20


def start_without_times(scope: Scope, prefix: bytes) -> Steps[ResumeToken]:
    """Return a token after all acknowledged writes with this prefix, and before all future ones."""
    is_own = bool(collection_in(prefix))
    for tries_left in reversed(range(_TRIES)):
        with suppress(HistoryGone, NoSuchTable):  # the table was replaced meanwhile
            cursor, steps = (yield from present_position(prefix)), SeenSteps()
            second, has_drop = yield from _read_to_present(prefix, cursor, steps)
            if has_drop and tries_left:
                continue  # a half-read drop would keep the stream's tokens from advancing
            divided = steps.incomplete(steps.commits, is_own=is_own)
            if divided:
                yield from _read_to_present(prefix, second, steps)
                divided = steps.incomplete(divided, is_own=is_own)
            returned = encode_cursor(decode_cursor(cursor)[0], moved(cursor, steps.start_after(divided), max))
            return ResumeToken(cursor, prefix, str(scope), returned if divided else "")
    raise Unavailable("the shards have dropped their changes before the stream could begin", effect="none")


def _read_to_present(prefix: bytes, cursor: str, steps: SeenSteps) -> Steps[tuple[str, bool]]:
    """Add the changes since `cursor` to `steps`. Returns the cursor after them, and whether a bucket was dropped."""
    feed, end, has_drop = RowFeed(prefix, cursor), (yield from present_position(prefix)), False
    while (batch := (yield from feed.batch_before(end))) is not None:
        cursor = batch.cursor
        for change in each(batch.changes):
            has_drop |= change.stored is None and change.key.partition(SLASH)[2] == INDEXES
            with suppress(DocumentError, *OF_MALFORMED_ROWS):  # the stream decides about such a row
                steps.add(change, step_in(change.key, change.stored))
    return cursor, has_drop
