"""The instances of DuckDB that check queries. They have empty tables, and serve one check at a time."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from zkv.client.reports.columns import quoted
from zkv.client.reports.deadlines import Deadline
from zkv.client.reports.generated_values import bounds_of
from zkv.client.reports.instances import Instance, duckdb
from zkv.client.reports.plans import Binder, Node


class _Binder:
    """A `Binder`. Its variables, which have the values of a report, end with its connection."""

    def __init__(self, instance: Instance, connection: "duckdb.DuckDBPyConnection", deadline: Deadline) -> None:
        self._instance, self._connection, self._deadline = instance, connection, deadline
        self.is_general = True

    def execute(self, text: str, values: Sequence[object] = ()) -> "duckdb.DuckDBPyConnection":
        try:
            return self._connection.execute(text, values)
        finally:
            self._deadline.left_s()  # DuckDB hides an interrupt that comes while it folds a constant

    def extract_statements(self, query: str) -> list[Any]:
        return self._connection.extract_statements(query)

    def bound_sizes(self, calls: Iterable[Node]) -> None:
        for function, most in bounds_of(calls).items():
            self._instance.check_sizes(function)
            self.execute(f"SET VARIABLE {quoted(function)} = {most}")


class Planner:
    """One instance, which keeps the tables of its last check."""

    def __init__(self, memory_bytes: int) -> None:
        self.instance = Instance(memory_bytes, spills=False)
        self._tables: dict[str, str] = {}

    @contextmanager
    def having(self, tables: Mapping[str, str], deadline: Deadline) -> Iterator[Binder]:
        """Return a binder with exactly these tables, each with the text of its columns."""
        with self.instance.lock:
            connection = self.instance.connection
            for name in [name for name, columns in self._tables.items() if tables.get(name) != columns]:
                self._tables[name] = ""  # an interrupt can come at any point
                connection.execute(f"DROP TABLE IF EXISTS {quoted(name)}")
                del self._tables[name]
            for name in tables.keys() - self._tables.keys():
                deadline.left_s()
                self._tables[name] = ""
                connection.execute(f"CREATE TABLE {quoted(name)} ({tables[name]})")
                self._tables[name] = tables[name]
            with connection.cursor() as own, deadline.interrupting(own.interrupt):
                own.execute(f"SET max_execution_time = {deadline.left_ms()}")
                yield _Binder(self.instance, own, deadline)
