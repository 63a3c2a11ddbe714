"""The kinds of crossed load, native, of an app or through gateways, and the choice among them for a seed."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Final, NamedTuple

from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.apps import AppLoad, app_limits
from zkv.lab.sim.crossed.copies import COPIES, CopyLoad, copy_limits
from zkv.lab.sim.crossed.counted_entries import COUNTED_ENTRIES, CountedEntryLoad, tally_limits
from zkv.lab.sim.crossed.document_transactions import DOCUMENT_TRANSACTIONS, DocumentTransactionLoad, transaction_limits
from zkv.lab.sim.crossed.expired_documents import EXPIRED_DOCUMENTS, ExpiredDocumentLoad
from zkv.lab.sim.crossed.gateways.load import GatewayLoad, gateway_limits
from zkv.lab.sim.crossed.gateways.migrations import MIGRATIONS
from zkv.lab.sim.crossed.gateways.shard_keys import SHARD_KEYS
from zkv.lab.sim.crossed.gateways.stream_times import STREAM_TIMES
from zkv.lab.sim.crossed.managed_jobs import MANAGED_JOBS, ManagedJobs
from zkv.lab.sim.crossed.native import last_copy
from zkv.lab.sim.crossed.native.load import NativeLoad, native_limits
from zkv.lab.sim.crossed.restored_blocks import RESTORED_BLOCKS, RestoredBlocks
from zkv.lab.sim.crossed.roles import ROLES, RoleLoad
from zkv.lab.sim.crossed.scene import Load, Scene
from zkv.lab.sim.crossed.tenants import TENANTS, TenantLoad, tenant_limits
from zkv.lab.sim.plan import Plan


class LoadKind(NamedTuple):
    """A kind of crossed load. A seed draws one kind, with the probability `share`.

    The run then has `uses_at_once` of the kind's `uses`, or only one beside a lone caller. `limits` draws the lowered
    limits for `small_limits`, and `create` builds the load.
    """

    uses: tuple[str, ...]
    uses_at_once: int
    share: float
    limits: Callable[[Random, Sequence[str]], dict[str, int]]
    create: Callable[[Scene, Sequence[str]], Load]


KINDS: Final = (
    LoadKind(matrix.NATIVE_USES, 4, 0.8, native_limits, NativeLoad),
    LoadKind((matrix.APPS,), 1, 0.05, app_limits, AppLoad),
    LoadKind(matrix.GATEWAY_USES, 1, 0.15, gateway_limits, GatewayLoad),
)
_ON_REQUEST: Final = {  # a run has one of these only if its plan includes that name
    last_copy.LAST_COPY: LoadKind(last_copy.USES, 4, 1, native_limits, last_copy.LastCopyLoad),
    MANAGED_JOBS: LoadKind((MANAGED_JOBS,), 1, 1, app_limits, ManagedJobs),
    RESTORED_BLOCKS: LoadKind((RESTORED_BLOCKS,), 1, 1, native_limits, RestoredBlocks),
    ROLES: LoadKind((ROLES,), 1, 1, native_limits, RoleLoad),
    SHARD_KEYS: LoadKind((SHARD_KEYS,), 1, 1, gateway_limits, GatewayLoad),
    MIGRATIONS: LoadKind((MIGRATIONS,), 1, 1, gateway_limits, GatewayLoad),
    STREAM_TIMES: LoadKind((STREAM_TIMES,), 1, 1, gateway_limits, GatewayLoad),
    DOCUMENT_TRANSACTIONS: LoadKind((DOCUMENT_TRANSACTIONS,), 1, 1, transaction_limits, DocumentTransactionLoad),
    EXPIRED_DOCUMENTS: LoadKind((EXPIRED_DOCUMENTS,), 1, 1, transaction_limits, ExpiredDocumentLoad),
    COUNTED_ENTRIES: LoadKind((COUNTED_ENTRIES,), 1, 1, tally_limits, CountedEntryLoad),
    COPIES: LoadKind((COPIES,), 1, 1, copy_limits, CopyLoad),
    TENANTS: LoadKind((TENANTS,), 1, 1, tenant_limits, TenantLoad),
}


def draw_load(rng: Random, plan: Plan) -> tuple[LoadKind, list[str]]:
    """Draw a kind of load and its uses. If the plan includes uses, they select the kind and replace the drawn ones."""
    kinds = [kind for kind in KINDS if set(kind.uses) & set(plan.include)]
    kinds = kinds or [kind for kind in KINDS if set(kind.uses) - set(plan.without)] or list(KINDS)
    kinds = [kind for name, kind in _ON_REQUEST.items() if name in plan.include] or kinds
    (kind,) = rng.choices(kinds, [kind.share for kind in kinds])
    drawn = [use for use in kind.uses if use in plan.include] or rng.sample(
        kind.uses, 1 if plan.lone else kind.uses_at_once
    )
    return kind, [use for use in kind.uses if use in drawn and use not in plan.without]
