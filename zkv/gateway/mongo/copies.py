"""The gateway's copies of collections: their memory, and the read time that their refreshes must reach (rule 96).

A shard delays a read until it has all commits up to the client's read time, but it answers a refresh at once. The reply
to a query has that time, so a change stream from there would skip an earlier commit that the copy still lacks.
"""

from contextlib import nullcontext
from functools import partial
from typing import Any, Final

from zkv import limits
from zkv.budget import PROCESS
from zkv.client.documents.blocking import environment
from zkv.client.documents.copies import memory_bytes
from zkv.core.client.changefeeds.changefeed import Change, ChangePage, ChangeWindow
from zkv.core.client.seen_time import SeenTime
from zkv.core.client.steps import Steps, TimeLimited, Together
from zkv.core.shard.changefeed.selection import earliest
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.copies.pool import Copies, Pool
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.requests import scan_page
from zkv.documents.store.reading.intercepted_requests import with_answers

_REFRESH_S: Final = 1.0  # for each round trip; after this time, a command asks the nodes instead


def new_pool() -> Pool:
    """Create the pool of this process. Its default size, a quarter of the budget, counts as a cache there.

    The gateway has one thread, so the pool needs no lock. Raises InvalidRequest for an invalid setting.
    """
    share = limits.WORK_BYTES_MAX // 4
    pool = Pool(memory_bytes(share), nullcontext())
    PROCESS.copied_bytes = lambda: min(pool.size, share)
    return pool


def store_with(pool: Pool, seen: SeenTime) -> DocumentStore:
    """Create a store with copies, for a gateway whose client has these times."""
    copies = Copies(pool, object(), _REFRESH_S, partial(_up_to_read_time, seen))
    return DocumentStore(environment, runs_together=True, copies=copies)


def _up_to_read_time(seen: SeenTime, refresh: Steps[list[Change]]) -> Steps[list[Change]]:
    """The commands that share a refresh have all begun before it, so the present read time covers theirs."""
    return with_answers(refresh, partial(_round_trip, seen, seen.read_time))


def _round_trip(seen: SeenTime, time: int, step: TimeLimited) -> Steps[Any]:
    """Send a step of a refresh. Let the follower ask again for each page that is not resolved up to `time`.

    Before that, a scan of the page's keys waits until the shard has reached the time, or reports it as unpromised.
    """
    answer = yield step
    request: Any = step.request
    is_alone = not isinstance(request, Together)
    asked, pages = ([request], [answer]) if is_alone else (request.requests, list(answer))
    scans = []
    for place, page in enumerate(pages):
        if isinstance(page, ChangePage) and not page.has_more and max(page.resolved, seen.unpromised) < time:
            window: ChangeWindow = asked[place].items[0]
            assert window.wanted is not None
            end = earliest(page.end, after_prefix(window.wanted.prefixes[-1]))
            scans.append(scan_page(max(window.start, page.start), end, limit=1))
            pages[place] = page._replace(has_more=True)
    if scans:
        yield TimeLimited(Together(scans), step.timeout_s)  # the next pages show whether they have succeeded
    return pages[0] if is_alone else pages
