"""Logs which user of a gateway uses which tenant (rule 124). The nodes see only the gateway's key."""

from collections.abc import Sequence

from zkv.core.access.rules import Right
from zkv.core.client.changefeeds.changefeed import ChangesRequest
from zkv.core.client.request import CommitRequest, KeyRequest, PieceOf, Request
from zkv.core.client.scan import ScanWindow, bounds
from zkv.core.formats import apps, tenants
from zkv.core.node.audit.reach import EVERY, Reach
from zkv.core.node.audit.tenant_log import Actor, TenantLog, change_in
from zkv.core.protocol.audit_events import Outcome
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shardmap.messages import Partitioner


def note_database(log: TenantLog, actor: Actor, database: str | None, *, is_permitted: bool) -> None:
    """Log an access to a database if it is a tenant's. None stands for all databases."""
    outcome = Outcome.PERMITTED if is_permitted else Outcome.REFUSED
    if database is None:
        log.access(actor, EVERY, outcome)
    elif (named := tenants.tenant_of(database)) is not None:
        log.access(actor, tenants.row_key(*named), outcome)


def note_request(log: TenantLog, actor: Actor, request: Request[object]) -> None:
    """Log what a permitted request for raw rows does to tenants."""
    reach = Reach()
    for item in _items_in_documents(request):
        if isinstance(item, bytes | PieceOf):
            reach.key(Right.READ, item if isinstance(item, bytes) else item.key)
        elif isinstance(item, ScanWindow):
            reach.range(*bounds(item, Partitioner.RANGE))
        elif isinstance(item, ChangesRequest):
            reach.prefix(Right.READ, item.feed.prefix)
        elif isinstance(item, AtomicOperation):
            reach.add_operation(item)
            if (change := change_in(item, lambda _: None)) is not None:
                log.write(actor, change.action, change.target, Outcome.FORWARDED)
        else:
            reach.subjects.add(EVERY)
    for subject in reach.subjects:
        log.access(actor, subject, Outcome.PERMITTED)


def _items_in_documents(request: Request[object]) -> Sequence[object]:
    match request:
        case KeyRequest(table=apps.TABLE):
            return request.items
        case CommitRequest():
            return [operation for table, operation in request.items if table == apps.TABLE]
        case ChangesRequest() if request.feed.table == apps.TABLE:
            return [request]
    return ()
