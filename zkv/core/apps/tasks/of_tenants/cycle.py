"""Reads the rows of a partition's queue tenant by tenant, so that no backlog hides the rows behind it."""

from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Final

from zkv.core.apps.queues.rows import Span
from zkv.core.apps.queues.task_rows import Page, TaskRows
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.formats import tenants
from zkv.core.shard.atomic_batch import CheckRange
from zkv.core.shardmap.partitioner import after_prefix

_TENANTS_READ: Final = 16  # then `read_each` stops, and its next call continues with the other tenants


class TenantCycle:
    """A `section` whose keys continue with the ID of a tenant.

    `next_wanted` returns a key itself if its row is wanted, and otherwise the next key that can be.
    """

    def __init__(self, rows: TaskRows, section: Span, next_wanted: Callable[[bytes], bytes]) -> None:
        self._rows = rows
        self._section = section
        self._next_wanted = next_wanted
        self._position = section.start

    def tenant_of(self, key: bytes) -> str:
        """The ID of the tenant that has this row."""
        return key[len(self._section.start) :][: tenants.ID_DIGITS].decode(errors="replace")

    def after_tenant(self, key: bytes) -> bytes:
        """The first key behind the rows of the tenant that has this one."""
        return after_prefix(key[: len(self._section.start) + tenants.ID_DIGITS])

    def by_tenant(self, rows: Sequence[ScanRow]) -> dict[str, list[ScanRow]]:
        """Group rows among which those of a tenant are adjacent."""
        first = len(self._section.start)
        groups = groupby(rows, lambda row: row[0][first : first + tenants.ID_DIGITS])
        return {tenant_id.decode(errors="replace"): list(own) for tenant_id, own in groups}

    def move_on(self, served: bytes | None) -> None:
        """Let the next read begin behind the tenant of this row, or with None at the first tenant."""
        self._position = self._section.start if served is None else self.after_tenant(served)

    def return_to(self, waiting: bytes) -> None:
        """Let the next read begin at the tenant of this row."""
        self._position = waiting[: len(self._section.start) + tenants.ID_DIGITS]

    def read(self, rows_max: int) -> Steps[Page]:
        """Read the next wanted rows. After the last tenant, they continue with the first."""
        later = yield from self.read_span(Span(self._position, self._section.end), rows_max)
        if later.position is not None or self._position == self._section.start:
            return later
        earlier = yield from self.read_span(Span(self._section.start, self._position), rows_max - len(later.rows))
        return Page([*later.rows, *earlier.rows], earlier.position, [*later.conditions, *earlier.conditions])

    def read_each(self, rows_max: int) -> Steps[tuple[Page, set[str]]]:
        """Read up to `rows_max` wanted rows of each of the next tenants. Also return the tenants that can have more."""
        found: list[ScanRow] = []
        conditions, cut, count = list[CheckRange](), set[str](), 0
        for start, end in (self._position, self._section.end), (self._section.start, self._position):
            position = start
            while position < end:
                if count >= _TENANTS_READ:
                    self._position = position
                    return Page(found, position, conditions), cut
                page = yield from self.read_span(Span(position, end), rows_max)
                conditions += page.conditions
                groups, position = self.by_tenant(page.rows), end
                if page.position is not None and len(groups) > 1:  # the next page begins with the last tenant
                    position = groups.popitem()[1][0][0]
                elif page.position is not None:
                    cut.update(groups)
                    position = self.after_tenant(page.rows[0][0])
                found += [row for own in groups.values() for row in own]
                count += len(groups)
        self._position = self._section.start
        return Page(found, None, conditions), cut

    def read_span(self, span: Span, rows_max: int) -> Steps[Page]:
        """Read the first wanted rows of a span. The conditions leave out what it has skipped."""
        found: list[ScanRow] = []
        start, conditions = span.start, []
        while start < span.end and len(found) < rows_max:
            front = yield from self._rows.front(Span(start, span.end), rows_max - len(found))
            conditions.append(front.condition)
            found += [row for row in front.rows if self._next_wanted(row[0]) == row[0]]
            start = span.end if front.position is None else max(front.position, self._next_wanted(front.rows[-1][0]))
        return Page(found, start if start < span.end else None, conditions)
