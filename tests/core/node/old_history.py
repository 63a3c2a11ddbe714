"""Makes the leaders keep their changes as earlier releases did, without those of tenants in the main sequence."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from zkv.core.node.changefeeds import change_reads, history_options
from zkv.core.shard.changefeed.records import SetHistoryOptions


@contextmanager
def history_without_tenants() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(history_options, "SetGroupOptions", lambda *fields: SetHistoryOptions(*fields[:5]))
        patch.setattr(change_reads, "_begins_timed_feed", lambda _: False)
        yield
