"""The tables that an app has declared, and the checked plan of each query over them.

One instance of DuckDB without any data binds the queries of all apps of a process.
"""

from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache, partial
from threading import Lock
from typing import Any, Final, NamedTuple

from zkv.client import guards
from zkv.client.migrations.declarations import Declarations
from zkv.client.reports.columns import Column, collision, quoted
from zkv.client.reports.decimals import ColumnDigits
from zkv.client.reports.instances import Instance, duckdb
from zkv.client.reports.parameters import Parameters
from zkv.client.reports.plans import needs_of
from zkv.client.reports.tables import TENANT, Need, Table, base_model, secrets_of
from zkv.client.reports.typed_queries import TypedQuery, typed_query
from zkv.errors import InvalidRequest

TENANTS: Final = "tenants"
TENANTS_COLUMNS: Final = f"{TENANT} VARCHAR, held BOOLEAN"
_ONLY_OF_ALL_TENANTS: Final = (f"column {TENANT} not found", f"table with name {TENANTS} does not exist")
_KEPT_MAX: Final = 512  # plans of one catalogue
_PLANNER_BYTES: Final = 32 * 1024 * 1024


class Plan(NamedTuple):
    """What a query reads."""

    needs: list[Need]
    lists_tenants: bool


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

    def plan(self, query: str, parameters: Parameters) -> Plan:
        """Check a query, unless that was done. Raises InvalidRequest."""
        return self._once((query, parameters.names), self._plan, query, parameters)

    def typed(self, query: str, needs: list[Need], parameters: Parameters, digits: ColumnDigits) -> TypedQuery:
        """Return the query for tables with these digits. Raises InvalidRequest if DuckDB would change a value."""
        key = query, parameters.form, digits
        return self._once(key, typed_query, self._planner, query, needs, parameters, digits)

    def _add(self, table: Table) -> None:
        columns = table.columns()
        if self._all_tenants and table.per_tenant and collision([TENANT, *(one.name for one in columns)]):
            what = f"the model of {table.name} has a field `{TENANT}`, and all_tenants adds a column of that name"
            raise InvalidRequest(what, advice="rename the field, and keep its stored name as an alias")
        self._tables[table.name] = table, columns

    def _once[T](self, key: Hashable, compute: Callable[..., T], *arguments: Any) -> T:
        found: list[T] | None = self._kept.get(key)
        if found is None:
            if len(self._kept) >= _KEPT_MAX:
                self._kept = {}
            found = self._kept[key] = [compute(*arguments)]
        return found[0]

    def _plan(self, query: str, parameters: Parameters) -> Plan:
        with self._planner(ColumnDigits()) as connection:
            used = needs_of(connection, query, parameters.values)
        needs = [
            Need(table, columns, [one for one in columns if one.name in used[name]])
            for name, (table, columns) in self._tables.items()
            if name in used
        ]
        return Plan(needs, self._all_tenants and TENANTS in used)

    @contextmanager
    def _planner(self, digits: ColumnDigits) -> Iterator["duckdb.DuckDBPyConnection"]:
        """Return a connection that has the empty tables, and explain its errors."""
        tables = {TENANTS: TENANTS_COLUMNS} if self._all_tenants and TENANTS not in self._refused else {}
        for name, (table, columns) in self._tables.items():
            own = [f"{quoted(one.name)} {one.type.sql(digits.of(name, one.name))}" for one in columns]
            tables[name] = ", ".join([f"{TENANT} VARCHAR", *own] if self._all_tenants and table.per_tenant else own)
        try:
            with _planners().having(tables) as connection:
                yield connection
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


class _Planner:
    """The instance that binds queries."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._instance = cache(partial(Instance, _PLANNER_BYTES, spills=False))
        self._tables: dict[str, str] = {}

    @contextmanager
    def having(self, tables: Mapping[str, str]) -> Iterator["duckdb.DuckDBPyConnection"]:
        """Return its connection with exactly these tables, each with the text of its columns."""
        with self._lock, self._instance().lock:
            connection = self._instance().connection
            for name in [name for name, columns in self._tables.items() if tables.get(name) != columns]:
                self._tables[name] = ""  # an interrupt can come at any point
                connection.execute(f"DROP TABLE IF EXISTS {quoted(name)}")
                del self._tables[name]
            for name in tables.keys() - self._tables.keys():
                self._tables[name] = ""
                connection.execute(f"CREATE TABLE {quoted(name)} ({tables[name]})")
                self._tables[name] = tables[name]
            with connection.cursor() as own:  # its variables, which have the values of a report, end with it
                yield own


_planners: Final = guards.PerProcess(_Planner)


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
