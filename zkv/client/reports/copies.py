"""The copy of some collections of one tenant, of all, or of none, in an instance of DuckDB of its own."""

import json
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Final

from zkv.client.reports.catalogues import TENANTS, TENANTS_COLUMNS
from zkv.client.reports.deadlines import Deadline
from zkv.client.reports.decimals import ColumnDigits
from zkv.client.reports.instances import Instance, duckdb
from zkv.client.reports.parameters import Parameters
from zkv.client.reports.results import Query
from zkv.client.reports.stored_tables import StoredTable
from zkv.client.reports.tables import TENANT, Need, Table
from zkv.client.reports.typed_queries import TypedQuery
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.following.batches import Batch, Part, Rows, Scope, Source
from zkv.documents.store.following.expiry_times import expiry_times

_MEASURE_BYTES: Final = 256 * 1024  # are written between two measurements
_ALL_TENANTS: Final = f"stored.{TENANTS}"


class Copy:
    """One report uses it at a time. If it is not `is_sound`, a change has failed halfway, and it must be closed."""

    def __init__(self, instance: Instance, store: DocumentStore, scope: Scope, source: Source) -> None:
        self.instance, self.source, self._store, self._scope = instance, source, store, scope
        self.tables: dict[str, StoredTable] = {}
        self.is_sound = True
        self._used_bytes = 0
        self._numbers = count()
        self._connection = connection = instance.connection
        self._begin, self._rollback = connection.extract_statements("BEGIN TRANSACTION READ ONLY; ROLLBACK")
        connection.execute("ATTACH ':memory:' AS stored (COMPRESS)")
        if scope.all_tenants:
            connection.execute(f"CREATE TABLE {_ALL_TENANTS} ({TENANTS_COLUMNS})")
            connection.execute(f"CREATE VIEW main.{TENANTS} AS FROM {_ALL_TENANTS}")

    def used_bytes(self) -> int:
        """Return about how much data the instance has."""
        written = sum(one.written for one in self.tables.values())
        if written >= _MEASURE_BYTES:
            self._used_bytes, written = self.instance.used_bytes(), 0
            for table in self.tables.values():
                table.written = 0
        return self._used_bytes + written

    def lacks(self, need: Need) -> bool:
        """Whether the table is absent, or lacks a column."""
        loaded = self._loaded(need.table)
        return loaded is None or any(one.name not in loaded for one in need.used)

    def load(self, needs: Sequence[Need]) -> None:
        """Begin a new load of these tables. They keep the columns of earlier reports."""
        for need in needs:
            name, loaded = need.table.name, self._loaded(need.table)
            self.release([one for one in self.tables if one.lower() == name.lower()])
            used = [one for one in need.columns if one in need.used or one.name in (loaded or ())]
            table = self._new_table(need._replace(used=used))
            self.is_sound = False
            self.tables[name] = table
            self.source.need(name, per_tenant=need.table.per_tenant)
            self.is_sound = True

    def release(self, names: Sequence[str]) -> None:
        """Take these tables out of the copy."""
        self.is_sound = False
        for name in names:
            self.source.release(name)
            self.tables.pop(name).drop()
        self.is_sound = True

    def clear(self) -> None:
        """End the copy, and leave its instance as a new one is."""
        self.release(list(self.tables))
        self._connection.execute(f"DROP VIEW IF EXISTS main.{TENANTS}; DETACH stored")
        self.instance.set("threads", 1)

    def apply(self, batch: Batch) -> None:
        """Apply and confirm a batch of the source."""
        self.is_sound = False
        if batch.tenants:
            self._change_tenants(batch.tenants)
        for name in self.tables.keys() & {one.name for one in batch.forgotten}:
            self._forget(name, [one for one in batch.forgotten if one.name == name])
        for name, table in self.tables.items():
            if changes := [one for one in batch.rows if one.part.name == name]:
                table.apply(changes, partial(self._expires, table.need.table))
            if batch.moment is not None:
                table.expire(batch.moment.now_ms)
                table.narrow()
        self.source.confirm()
        self.is_sound = True

    def show(self, needs: Sequence[Need], digits: ColumnDigits) -> None:
        """Prepare the views of a report. Raises CodecError if a value that it reads does not fit its column."""
        for need in needs:
            table = self.tables[need.table.name]
            table.require_fit(need.used)
            self.is_sound = False
            table.show(digits)
            self.is_sound = True

    def query[T](self, typed: TypedQuery, parameters: Parameters, fetch: Callable[[Query], T], deadline: Deadline) -> T:
        """Call `fetch` in a read-only transaction, which ends at the deadline."""
        connection, left_ms = self._connection, deadline.left_ms()
        self.is_sound = False
        try:
            self.instance.set("max_execution_time", left_ms)
            connection.execute(self._begin)
            with deadline.interrupting(connection.interrupt):
                return fetch(typed.on(connection, parameters))
        finally:
            with suppress(duckdb.Error):  # the copy is then closed, and the caller gets the outcome of the query
                connection.abort()
                connection.execute(self._rollback)
                self.instance.set("max_execution_time", 0)
                self.is_sound = True

    def _new_table(self, need: Need) -> StoredTable:
        has_tenant = self._scope.all_tenants and need.table.per_tenant
        return StoredTable(self._connection, next(self._numbers), need, has_tenant=has_tenant)

    def _forget(self, name: str, parts: Sequence[Part]) -> None:
        """A table ends with its last part. So nothing remains of a tenant's ID, not even digits or statistics."""
        table = self.tables[name]
        if table.parts.keys() - {one.number for one in parts}:
            table.forget(parts)
        else:
            table.drop()
            self.tables[name] = self._new_table(table.need)

    def _loaded(self, table: Table) -> Container[str] | None:
        """Return the names of the loaded columns, or None unless the copy has the table as it is declared."""
        stored = self.tables.get(table.name)
        return stored.digits if stored is not None and stored.need.table == table else None

    def _change_tenants(self, changes: Mapping[str, bool | None]) -> None:
        rows = json.dumps([{TENANT: name, "held": held} for name, held in changes.items()])
        changed = f"""(SELECT unnest(from_json($1, '["STRUCT({TENANTS_COLUMNS})"]'), max_depth := 2))"""
        self._connection.execute(
            f"DELETE FROM {_ALL_TENANTS} WHERE {TENANT} IN (SELECT {TENANT} FROM {changed})", [rows]
        )
        self._connection.execute(f"INSERT INTO {_ALL_TENANTS} FROM {changed} WHERE held IS NOT NULL", [rows])

    def _expires(self, table: Table, rows: Rows) -> Sequence[int | None] | None:
        collection = rows.part.collection
        awaited = [index for ttls in table.ttls for index in ttls.awaited(self._store._state, collection)]
        return expiry_times(collection, rows.documents, awaited, None if table.model is None else table.model.form)
