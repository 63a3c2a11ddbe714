"""Runs a report: it brings the copy up to date, and then runs the query on it.

All of this blocks. For asyncio, it runs in a thread, which passes the requests to the event loop.
"""

from collections.abc import Callable
from functools import partial

from zkv.client.reports.catalogues import Check, catalogue_of
from zkv.client.reports.causes import may_be_too_wide, naming_causes
from zkv.client.reports.copies import Copy
from zkv.client.reports.deadlines import Deadline, Ended
from zkv.client.reports.generated_values import too_large
from zkv.client.reports.instances import Instance, duckdb
from zkv.client.reports.json_groups import require_like_forms
from zkv.client.reports.pool import MEMORY_VARIABLE, pool_of_process
from zkv.client.reports.requests import ReportRequest, Surroundings
from zkv.client.reports.results import Query
from zkv.client.reports.stored_tables import NOT_LOADED
from zkv.client.reports.threads import keeping_signals
from zkv.client.reports.typed_queries import digits_of, require_fit
from zkv.core.client.computation import rely_on_row, running
from zkv.core.formats import apps, collection_ids, tenants
from zkv.documents.store.following.batches import Batch, Moment, Scope
from zkv.documents.store.following.follower import Follower
from zkv.errors import AccessDeniedError, InvalidRequest, Timeout, TooLarge, ZkvError


class CheckedReport:
    """A report whose query may run. Raises InvalidRequest, Timeout and TooLarge."""

    def __init__(self, request: ReportRequest, deadline: Deadline) -> None:
        self._request, self._pool = request, pool_of_process()
        self._catalogue = catalogue_of(request.declared, all_tenants=request.scope.all_tenants)
        try:
            self._plan = plan = self._catalogue.plan(self._check(deadline))
        except (Ended, duckdb.Error) as error:
            raise self._failure(error, deadline) from None
        request.tables = [one.table.name for one in plan.needs]
        require_fit(plan.needs, request.parameters)
        names = [one.table.name for one in plan.needs if one.table.per_tenant]
        if names:
            request.require_tenant(names[0])
        # One copy serves all queries that read only shared tables.
        self._scope = request.scope if names or plan.lists_tenants else Scope(request.scope.app)

    def run[T](self, around: Surroundings, fetch: Callable[[Query], T]) -> T:
        """Return what `fetch` makes of the query."""
        try:
            return keeping_signals(partial(self._run, around, fetch), around.deadline)
        except (Ended, Timeout, duckdb.Error) as error:
            raise self._failure(error, around.deadline) from None

    def _check(self, deadline: Deadline) -> Check:
        return Check(self._request.query, self._request.parameters, self._pool.planning, deadline)

    def _failure(self, error: Exception, deadline: Deadline) -> ZkvError:
        return self._request.timeout() if deadline.has_ended or isinstance(error, Ended) else _explained(error)

    def _run[T](self, around: Surroundings, fetch: Callable[[Query], T]) -> T:
        key = None if around.source or self._plan.needs_own_copy else (around.store, self._scope)
        with (
            self._pool.holding(key, partial(self._new_copy, around), around.deadline) as copy,
            naming_causes(self._plan.needs, copy.tables),
        ):
            return self._with_current_digits(around, copy, fetch)

    def _new_copy(self, around: Surroundings, spare: Instance | None) -> Copy:
        source = (around.source or Follower)(around.store, self._scope)
        return Copy(spare or Instance(self._pool.work_bytes, files=around.files), around.store, self._scope, source)

    def _with_current_digits[T](self, around: Surroundings, copy: Copy, fetch: Callable[[Query], T]) -> T:
        """A table remembers a NaN or a long number. If a deleted one can have caused a failure, it is loaded again."""
        try:
            return self._with_enough_columns(around, copy, fetch)
        except (InvalidRequest, duckdb.DataError, duckdb.BinderException) as error:
            names = may_be_too_wide(error, self._plan.needs, copy.tables)
            if not names or not copy.is_sound:
                raise
        with self._pool.working(copy, around.deadline):
            copy.release(names)
        return self._with_enough_columns(around, copy, fetch)

    def _with_enough_columns[T](self, around: Surroundings, copy: Copy, fetch: Callable[[Query], T]) -> T:
        """DuckDB can compute columns that a query does not read, as for a count by a correlated subquery."""
        try:
            return self._query(around, copy, fetch)
        except duckdb.Error as error:
            whole = list(filter(copy.lacks, (one._replace(used=one.columns) for one in self._plan.needs)))
            if NOT_LOADED not in str(error) or not whole or not copy.is_sound:
                raise
        with self._pool.working(copy, around.deadline):
            copy.load(whole)
        return self._query(around, copy, fetch)

    def _query[T](self, around: Surroundings, copy: Copy, fetch: Callable[[Query], T]) -> T:
        request, plan = self._request, self._plan
        if plan.needs or plan.lists_tenants:
            self._bind(copy, self._refresh(around, copy))
        digits = digits_of(plan.needs, copy.tables)
        typed = self._catalogue.typed(self._check(around.deadline), plan, digits)
        require_like_forms(typed.json_groups, copy.tables)
        with self._pool.working(copy, around.deadline):
            copy.show(plan.needs, typed.digits)
            copy.instance.bound_sizes(plan.bounds)
            self._pool.lend_threads(copy, sum(copy.tables[one.table.name].rows for one in plan.needs))
            return copy.query(typed, request.parameters, fetch, around.deadline)

    def _refresh(self, around: Surroundings, copy: Copy) -> Moment:
        """Apply batches until the copy has each commit that was acknowledged by now."""
        if lacking := list(filter(copy.lacks, self._plan.needs)):
            with self._pool.working(copy, around.deadline):
                copy.load(lacking)
        copy.source.begin()
        while True:
            batch = self._next_batch(around, copy)
            with self._pool.working(copy, around.deadline):
                copy.apply(batch)
            if batch.moment is not None:
                return batch.moment

    def _next_batch(self, around: Surroundings, copy: Copy) -> Batch:
        """A collection that the source refuses leaves the copy, so that it fails only the reports that read it."""
        try:
            return around.perform(copy.source.next_batch())
        except InvalidRequest, AccessDeniedError:
            others = copy.tables.keys() - {one.table.name for one in self._plan.needs}
            with self._pool.working(copy, around.deadline):
                copy.release(list(others or copy.tables))
            if not others:
                raise
        except BaseException as error:
            # The source can go on after a request. But a signal's handler raises anywhere, also amid some changes.
            copy.is_sound = isinstance(error, ZkvError | Ended)
            raise
        return self._next_batch(around, copy)

    def _bind(self, copy: Copy, moment: Moment) -> None:
        """Keep the block to one tenant. The result of a running cached function ends with each tenant that it reads."""
        if self._scope.tenant is not None and self._request.tenant is not None:
            moment.bind(self._request.tenant)
        elif self._scope.all_tenants and running() is not None:
            for part in [part for one in self._plan.needs for part in copy.tables[one.table.name].parts.values()]:
                if part.tenant is not None:
                    id = collection_ids.tenant_id_in(part.collection.id)
                    rely_on_row(apps.TABLE, tenants.row_key(self._scope.app, part.tenant), id)


def _explained(error: Exception) -> ZkvError:
    if isinstance(error, ZkvError):
        return error
    if isinstance(error, duckdb.OutOfMemoryException | duckdb.IOException):
        what = f"the report lacks memory or space on the disk: {str(error).splitlines()[0]}"
        return TooLarge(
            what, advice=f"use fewer columns or values, raise {MEMORY_VARIABLE}, or set TMPDIR to a larger disk"
        )
    what = f"the report has failed: {error}"
    return too_large(str(error)) or InvalidRequest(what, advice="correct the query or its values")
