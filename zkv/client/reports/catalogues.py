"""The tables that an app has declared, and the checked plan of each query over them."""

from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any, Final, NamedTuple

from zkv.client.migrations.declarations import Declarations
from zkv.client.reports.columns import Column, collision, quoted
from zkv.client.reports.deadlines import Deadline
from zkv.client.reports.decimals import ColumnDigits
from zkv.client.reports.generated_values import bounds_of
from zkv.client.reports.instances import duckdb
from zkv.client.reports.parameters import Parameters
from zkv.client.reports.plans import Binder, reads_of
from zkv.client.reports.tables import TENANT, Need, Table, base_model, secrets_of
from zkv.client.reports.threads import keeping_signals
from zkv.client.reports.typed_queries import Planner, TypedQuery, typed_query
from zkv.errors import InvalidRequest

TENANTS: Final = "tenants"
TENANTS_COLUMNS: Final = f"{TENANT} VARCHAR, held BOOLEAN"
_ONLY_OF_ALL_TENANTS: Final = (f"column {TENANT} not found", f"table with name {TENANTS} does not exist")
_KEPT_MAX: Final = 512  # plans of one catalogue
_WITH_HISTORY: Final = ("stats", "setseed")  # `stats` shows deleted rows, and a seed stays in its connection


class Plan(NamedTuple):
    """What a query reads, and the `bounds` of `generated_values`. If it `needs_own_copy`, that copy is not kept."""

    needs: list[Need]
    lists_tenants: bool
    bounds: dict[str, int]
    needs_own_copy: bool
    has_choosing_values: bool


class Check(NamedTuple):
    """A query to check. `planning` gives a binder that has some empty tables."""

    query: str
    parameters: Parameters
    planning: Callable[[Mapping[str, str], Deadline], AbstractContextManager[Binder]]
    deadline: Deadline


class Catalogue:
    """The tables for the reports of one tenant, or of `all_tenants`. A refused table fails only its own queries."""

    def __init__(self, declared: Declarations, *, all_tenants: bool) -> None:
        self._all_tenants = all_tenants
        self._tables: dict[str, tuple[Table, list[Column]]] = {}
        self._refused: dict[str, InvalidRequest] = {}
        self._kept: dict[Hashable, Any] = {}
        names = [*declared.per_tenant, *([TENANTS] if all_tenants else [])]
        for name, per_tenant in list(declared.per_tenant.items()):
            try:
                if found := collision(one for one in names if one.lower() == name.lower()):
                    raise InvalidRequest(f"the report has the table {found}", advice="rename a collection")
                self._add(_table_of(declared, name, per_tenant))
            except InvalidRequest as error:
                self._refused[name.lower()] = error.with_effect("none")  # a copy without the frames

    def plan(self, check: Check) -> Plan:
        """Check a query, unless that was done. Raises InvalidRequest."""
        return self._once(check, (Plan, check.parameters.names), self._plan, check)

    def typed(self, check: Check, plan: Plan, digits: ColumnDigits) -> TypedQuery:
        """Return the query for tables with these digits. Raises InvalidRequest if DuckDB would change a value."""
        key = TypedQuery, check.parameters.form, digits, check.parameters.choices if plan.has_choosing_values else ()
        return self._once(check, key, typed_query, check.query, plan.needs, check.parameters, digits)

    def _add(self, table: Table) -> None:
        columns = table.columns()
        if self._all_tenants and table.per_tenant and collision([TENANT, *(one.name for one in columns)]):
            what = f"the model of {table.name} has a field `{TENANT}`, and all_tenants adds a column of that name"
            raise InvalidRequest(what, advice="rename the field, and keep its stored name as an alias")
        self._tables[table.name] = table, columns

    def _once[T](self, check: Check, form: Hashable, compute: Callable[..., T], *arguments: Any) -> T:
        """Call `compute` with a planner. Keep the result only if it holds for all values with the same Nones."""
        values = check.parameters.values
        nones = tuple(one is None for one in (values.values() if isinstance(values, dict) else values))
        kept: list[T] | None = self._kept.get(key := (check.query, nones, form))
        if kept is not None:
            return kept[0]
        binders: list[Binder] = []
        found = keeping_signals(partial(compute, partial(self._planner, check, binders), *arguments), check.deadline)
        if all(one.is_general for one in binders):
            if len(self._kept) >= _KEPT_MAX:
                self._kept = {}
            self._kept[key] = [found]
        return found

    def _plan(self, planner: Planner, check: Check) -> Plan:
        with planner(ColumnDigits()) as binder:
            used, calls, has_choosing_values = reads_of(binder, check.query, check.parameters.values)
        needs = [
            Need(table, columns, [one for one in columns if one.name in used[name.lower()]])
            for name, (table, columns) in self._tables.items()
            if name.lower() in used
        ]
        needs_own_copy = any(one["function_name"].lower() in _WITH_HISTORY for one in calls)
        return Plan(needs, self._all_tenants and TENANTS in used, bounds_of(calls), needs_own_copy, has_choosing_values)

    @contextmanager
    def _planner(self, check: Check, binders: list[Binder], digits: ColumnDigits) -> Iterator[Binder]:
        """Return a binder that has the empty tables, note it, and explain its errors."""
        tables = {TENANTS: TENANTS_COLUMNS} if self._all_tenants and TENANTS not in self._refused else {}
        for name, (table, columns) in self._tables.items():
            own = [f"{quoted(one.name)} {one.type.sql(digits.of(name, one.name))}" for one in columns]
            tables[name] = ", ".join([f"{TENANT} VARCHAR", *own] if self._all_tenants and table.per_tenant else own)
        try:
            with check.planning(tables, check.deadline) as binder:
                binders.append(binder)
                yield binder
        except duckdb.OutOfMemoryException, duckdb.InterruptException:
            raise
        except duckdb.Error as error:
            raise InvalidRequest(f"the report is refused: {error}", advice="correct its text or values") from None
        except InvalidRequest as error:
            what = error.what.lower().replace('"', "")
            for name, refusal in self._refused.items():
                if f"table with name {name} does not exist" in what:
                    raise refusal.with_effect("none") from None
            if not self._all_tenants and any(missing in what for missing in _ONLY_OF_ALL_TENANTS):
                advice = f"pass all_tenants=True, which adds the column `{TENANT}` and the table `{TENANTS}`"
                raise InvalidRequest(error.what, advice=advice) from None
            raise


def catalogue_of(declared: Declarations, *, all_tenants: bool) -> Catalogue:
    """Return the catalogue of what the app has declared by now."""
    version = len(declared.per_tenant), [one.models for one in list(declared._models)], dict(declared._indexes_of_dicts)
    known: dict[bool, tuple[object, Catalogue]] = declared.catalogues
    if (found := known.get(all_tenants)) is None or found[0] != version:
        found = known[all_tenants] = version, Catalogue(declared, all_tenants=all_tenants)
    return found[1]


def _table_of(declared: Declarations, name: str, per_tenant: bool) -> Table:
    models = [one for beside, its in list(declared._models.items()) if its == name for one in beside.declarations()]
    if not models:
        indexes = [one for (its, _), one in list(declared._indexes_of_dicts.items()) if its == name]
        return Table(name, per_tenant, None, tuple(indexes))
    model = base_model(models)
    indexes = [one.indexes for one in models if one.mapping.model is model.mapping.model]
    return Table(name, per_tenant, model, tuple(indexes), secrets_of(models))
