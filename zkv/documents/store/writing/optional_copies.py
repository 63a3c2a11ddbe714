"""Sends a write of a collection with bucket roots, with copies of its documents only if a change stream can read them.

In place of the copies, the write first requires that the shard of the root keeps no changes. That shard decides this
in the entry that commits the write. So a stream either begins after the write, or makes the condition fail (rule 65).
"""

from collections.abc import Sequence
from typing import Final

from zkv.core.shard.atomic_batch import AtomicOperation, CheckNoHistory
from zkv.core.shard.commands import Put
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.changes.copies import copy_rows
from zkv.documents.store.layout.requests import Outcome, Steps, written

_NO_SUCH_VERSION: Final = 2**63 - 1  # so the condition fails if the shard keeps changes
_COPYING_MS: Final = 60_000  # after the condition has failed, writes do not try it for this long


def written_with_roots(state: StoreState, batch: Sequence[AtomicOperation], *, in_parts: bool) -> Steps[Outcome]:
    """Send the batch as `requests.written` does. If a condition fails, it is one of the batch."""
    copies, now_ms = copy_rows(batch), state.environment().now_ms
    keys = [one.key for one in copies if isinstance(one, Put)]  # the last row of each root
    if keys and not any(state.rows.conflicts.has(key, now_ms, _COPYING_MS) for key in keys):
        checks = [CheckNoHistory(key, _NO_SUCH_VERSION) for key in keys]
        outcome = yield from written([*batch, *checks], in_parts=in_parts)
        if outcome.failed is None or outcome.failed < len(batch):
            return outcome
        for key in keys:
            state.rows.conflicts.add(key, now_ms)
    return (yield from written([*batch, *copies], in_parts=in_parts))
