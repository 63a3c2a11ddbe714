"""The limits of tasks within each tenant of a partition (rules 81 and 91)."""

from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Final

from zkv.core.apps.queues.rows import Span
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.changed_limits import ChangedLimits
from zkv.core.apps.tasks.of_tenants.claims import TenantClaims
from zkv.core.apps.tasks.of_tenants.cycle import TenantCycle
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.apps.tasks.subqueues import WAKEUPS_AT_A_TIME, Subqueues, Visit
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.formats import tasks, tenants
from zkv.core.shard.atomic_batch import CheckRange
from zkv.core.shardmap.partitioner import after_prefix

_SEARCHED_MAX: Final = 1_000  # tenants for each partition; the ready jobs of a forgotten one are read again


class TenantLimits(ChangedLimits):
    """Each tenant has its own ready jobs, and so its own search among them."""

    def __init__(self, rows: TaskRows, known: Mapping[str, TaskOptions], around: Surroundings) -> None:
        super().__init__(rows, known, around)
        self._searched: dict[str, int] = {}  # by the ID of the tenant
        self._may_have_limited = True  # another release can have left jobs in the subqueues of tasks without limits

    def searched_for(self, subqueue: str) -> int:
        return self._searched.get(tasks.tenant_in(subqueue), -1)

    def search_in(self, tenant_id: str, version: int) -> Steps[None]:
        """Search the ready jobs of one tenant up to this version."""
        searched = self._searched.pop(tenant_id, -1)
        yield from self._search(self._rows.ready_of(tenant_id), searched, version)
        if len(self._searched) >= _SEARCHED_MAX:
            del self._searched[next(iter(self._searched))]
        self._searched[tenant_id] = max(searched, version)

    def to_ready(self, workers: Sequence[ScanRow], woken: Sequence[str]) -> Steps[bool]:
        """This reads a row for each tenant and task with waiting jobs, so it runs only once after a deployment.

        A job that arrives later is claimed from its subqueue.
        """
        rows = self._rows
        if any(rows.decode(key, value, tasks.Worker).limits != self._digest for key, _, value in workers):
            self._may_have_limited = True
            return False
        has_moved, (start, end) = False, rows.subqueues
        while self._may_have_limited and self._unlimited_tags and start < end:
            first = yield from rows.front(Span(start, end), 1)
            if not first.rows:
                break
            prefix = first.rows[0][0][: len(rows.subqueues.start) + tenants.ID_DIGITS + tasks.TAG_DIGITS]
            tenant_and_tag = prefix.removeprefix(rows.subqueues.start).decode(errors="replace")
            if tenant_and_tag[tenants.ID_DIGITS :] in self._unlimited_tags:
                has_moved |= yield from self._empty(tenant_and_tag)
            start = after_prefix(prefix)
        self._may_have_limited = False
        return has_moved


class TenantSubqueues(Subqueues):
    """The tenants take turns, and so do the subqueues of a tenant that has more wakeups than one look reads.

    While `reads_each` is set, a look adds the subqueues of each tenant that has none among the pending ones.
    """

    _changes: TenantLimits

    def __init__(
        self,
        rows: TaskRows,
        known: Iterable[TaskOptions],
        around: Surroundings,
        held: TenantClaims,
        changes: TenantLimits,
    ) -> None:
        super().__init__(rows, known, around, held, changes)
        self.reads_each = False
        self._barred: Container[str] = held.barred
        self._cycle = TenantCycle(rows, rows.wakeups, self._next_wanted)
        self._resumes: dict[str, bytes] = {}  # by the ID of a tenant with many wakeups: the next one to read

    def look(self) -> Steps[list[CheckRange]]:
        cycle, most = self._cycle, min(WAKEUPS_AT_A_TIME, self._around.page_rows)
        if self.reads_each:
            return (yield from self._look_at_each(most))
        if self.pending:
            return []
        found, position, conditions = yield from cycle.read(most)
        if position is None:
            self._resumes.clear()
            cycle.move_on(None)
        else:
            cycle.move_on(found[-1][0])
            found = yield from self._resumed(found, position, most)
        self._add(found)
        return list(conditions)

    def _look_at_each(self, most: int) -> Steps[list[CheckRange]]:
        page, cut = yield from self._cycle.read_each(most)
        self._resumes = {one: key for one, key in self._resumes.items() if one in cut or page.position is not None}
        waiting, found = set(map(tasks.tenant_in, self.pending)), list[ScanRow]()
        if page.position is not None:  # the other tenants have their turn, which also limits the pending ones
            waiting, self.pending = set(), []
        for tenant_id, own in self._cycle.by_tenant(page.rows).items():
            if tenant_id not in waiting:
                found += (yield from self._resumed(own, own[-1][0] + b"\0", most)) if tenant_id in cut else own
        self._add(found)
        return list(page.conditions)

    def _add(self, found: Sequence[ScanRow]) -> None:
        for key, version, _ in found:
            self.pending.append(key.removeprefix(self._rows.wakeups.start).decode(errors="replace"))
            self._note_version(self.pending[-1], version)
        self.pending.sort(key=lambda _: self._around.random())
        if not self.pending:
            self._contended.clear()

    def _resumed(self, found: Sequence[ScanRow], position: bytes, most: int) -> Steps[Sequence[ScanRow]]:
        """The page has ended in the wakeups of its last tenant. Replace them by those that have waited longest."""
        tenant_id, end = self._cycle.tenant_of(found[-1][0]), self._cycle.after_tenant(found[-1][0])
        resume: bytes | None = position
        if (earlier := self._resumes.pop(tenant_id, None)) is not None:
            later = yield from self._cycle.read_span(Span(earlier, end), most)
            if later.rows:
                found = [*[row for row in found if self._cycle.tenant_of(row[0]) != tenant_id], *later.rows]
                resume = later.position
        if resume is not None and resume < end:
            self._resumes[tenant_id] = resume
        return found

    def _next_wanted(self, key: bytes) -> bytes:
        tenant_id = self._cycle.tenant_of(key)
        tags = () if tenant_id in self._barred else self._by_tag
        if tasks.tag_in(key[-tasks.SUBQUEUE_DIGITS :].decode(errors="replace")) in tags:
            return key
        starts = [self._rows.key(tasks.WAKEUP, tenant_id + tag) for tag in tags]
        return min([start for start in starts if start > key], default=self._cycle.after_tenant(key))

    def visit_all(self, subqueues: Sequence[str], slots: int) -> Steps[list[Visit]]:
        serial = [one for one in subqueues if self._by_tag[tasks.tag_in(one)].concurrency == 1]
        behind = {tasks.tenant_in(one) for one in serial if self._changes.searched_for(one) < self._newest}
        yield from concurrently([self._changes.search_in(tenant_id, self._newest) for tenant_id in sorted(behind)])
        return (yield from concurrently([self.visit(subqueue, slots // len(subqueues)) for subqueue in subqueues]))
