"""One call of `app.sql`: its arguments, and whose data it covers. DuckDB is imported when it is first checked."""

from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from contextlib import AbstractContextManager, contextmanager, nullcontext
from math import inf
from string.templatelib import Template
from time import monotonic
from typing import Any, Final, NamedTuple, Protocol

from zkv.client import guards
from zkv.client.documents.blocking import Scope as DocumentScope
from zkv.client.migrations.declarations import Declarations
from zkv.client.reports.deadlines import Deadline
from zkv.client.reports.limits import PARAMETERS_MAX, TEXTS_LENGTH_MAX, VALUES_MAX
from zkv.client.reports.parameters import Parameters
from zkv.client.reports.plans import Values
from zkv.client.reports.results import mapping_for
from zkv.client.reports.templates import text_and_values
from zkv.client.tenants.context import tenant_if_set, why_no_tenant
from zkv.client.tracing import TracedCall, is_on
from zkv.client.transactions.plain_writes import running_functions
from zkv.client.transactions.same_cluster import is_same
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.request import Request
from zkv.core.client.steps import Steps
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.following.batches import Batch, Scope, Source
from zkv.errors import InvalidRequest, Timeout, TooLarge

_NO_SPAN: Final = nullcontext()
_SUMMARY_MAX: Final = 255  # characters, by the conventions of OpenTelemetry


class _Database(Protocol):
    _scope: DocumentScope[Any]


class _Client(Protocol):
    _timeout_ms: int

    def documents(self, database: str) -> _Database: ...


class Connection(Protocol):
    """What a report needs of an `AppConnection`, or of its asyncio twin."""

    @property
    def client(self) -> _Client:
        """The client of the app."""

    def ask(self, request: Request[Any], *, timeout_s: Duration | None = None) -> Any:
        """Submit a request."""


class Surroundings(NamedTuple):
    """What one run uses. `perform` runs steps with the client whose `store` this is.

    With a `source`, the run has a copy of its own, which can write the `files`, and is closed afterwards.
    """

    store: DocumentStore
    deadline: Deadline
    perform: Callable[[Steps[Batch]], Batch]
    source: Callable[[DocumentStore, Scope], Source] | None = None
    files: Sequence[str] = ()


class ReportRequest:
    """The arguments of `app.sql`, and the `tenant` of its caller. `scope` says what it may read."""

    def __init__(  # noqa: PLR0913  the arguments of `sql`, and its app
        self,
        app: str,
        connection: Connection,
        declared: Declarations,
        query: str | Template,
        values: Values,
        into: type[Any] | None,
        *,
        all_tenants: bool,
        with_copies: bool,
        timeout_s: Duration | None,
    ) -> None:
        query, values = text_and_values(query, values)
        _require_limits(query, values)
        if not isinstance(all_tenants, bool):
            raise InvalidRequest(f"all_tenants must be True or False, not {all_tenants!r}")
        if with_copies is not False and (with_copies is not True or not all_tenants):
            raise InvalidRequest(f"with_copies must be False, or True beside all_tenants, not {with_copies!r}")
        if into is not None:
            mapping_for(into)
        self.declared, self.query, self.parameters, self.into = declared, query, Parameters(values), into
        self.tenant = None if all_tenants else tenant_if_set(app)
        self.scope = Scope(app, None if self.tenant is None else self.tenant.name, all_tenants, with_copies)
        self._why_no_tenant = why_no_tenant(app) if self.tenant is None else ""
        self._connection, self._process = connection, guards.current_process()
        self._timeout_s = inf if timeout_s is None else seconds(timeout_s, "timeout_s")
        self._checked_s = 0.0
        self.tables: list[str] = []  # that the query reads, once it is checked
        self._require_no_transaction()

    @contextmanager
    def checking(self) -> Iterator[Deadline]:
        """Return the deadline of a check before the first run, which then has that much less time."""
        began = monotonic()
        yield Deadline(self._timeout_s)
        self._checked_s = monotonic() - began

    def traced(self) -> AbstractContextManager[None]:
        """Return the block of a run. While tracing is on, it is a span that names the tables of the query."""
        return self._span() if is_on() else _NO_SPAN

    @contextmanager
    def _span(self) -> Iterator[None]:
        with TracedCall("SELECT", self.scope.app).span() as span:
            try:
                yield
            finally:
                summary = " ".join(["SELECT", *sorted(self.tables)])[:_SUMMARY_MAX]
                span.update_name(summary)
                span.set_attribute("db.query.summary", summary)

    def begin(self) -> tuple[DocumentStore, Deadline]:
        """Begin a run in the caller's thread, and return its store and deadline."""
        self._process.check()
        self._require_no_transaction()
        store = self._connection.client.documents(self.scope.app)._scope.client_store()
        left_s, self._checked_s = self._timeout_s - self._checked_s, 0.0
        return store.of_app, Deadline(left_s)

    def ask_until(self, deadline: Deadline) -> Callable[..., Any]:
        """Return the client's `ask`, whose requests also end at the deadline."""

        def ask(request: Request[Any], *, timeout_s: Duration | None = None) -> Any:
            own_s = self._connection.client._timeout_ms / 1_000 if timeout_s is None else seconds(timeout_s, "timeout")
            left_s = deadline.left_s() + 0.002  # the client counts whole milliseconds
            return self._connection.ask(request, timeout_s=left_s if left_s < own_s else timeout_s)

        return ask

    def require_tenant(self, table: str) -> None:
        """Raise InvalidRequest unless the report may read a table that is `per_tenant`."""
        if self.tenant is None and not self.scope.all_tenants:
            what = f"the table {table} of app {self.scope.app} is per_tenant, but no tenant is set{self._why_no_tenant}"
            raise InvalidRequest(what, advice="call `sql` inside `with app.tenant(name):`, or with `all_tenants=True`")

    def timeout(self) -> Timeout:
        """Return the error of a run whose time is up."""
        advice = "try again, which goes on with what is loaded, or raise `timeout_s`"
        return Timeout(f"the report did not end within {self._timeout_s:g} s", advice=advice)

    def _require_no_transaction(self) -> None:
        if any(is_same(one.ask, self._connection.ask) for one in running_functions()):
            what = "a report is no part of a transaction: it would miss its writes, and the commit would not check it"
            advice = "run it before the transaction, or on purpose inside `with zkv.outside_transaction():`"
            raise InvalidRequest(what, advice=advice)


def _require_limits(query: str, values: Values) -> None:
    """Nothing interrupts DuckDB while it converts a value, so only these limits bound that time."""
    pending: list[object] = [values]
    count, length = 0, len(query)
    while pending and count <= VALUES_MAX:
        if isinstance(one := pending.pop(), str | bytes | bytearray):
            length += len(one)
        elif isinstance(one, Mapping | Sequence | Set):
            _require_at_most(PARAMETERS_MAX, len(one) if one is values else 0, "parameters", "pass one list to IN")
            count += len(one)
            pending += [*one, *one.values()] if isinstance(one, Mapping) else one
    advice = "store them in a collection, and join that"
    _require_at_most(VALUES_MAX, count, "values, with the items of lists", advice)
    _require_at_most(TEXTS_LENGTH_MAX, length, "characters in its query and values", advice)


def _require_at_most(most: int, found: int, what: str, advice: str) -> None:
    if found > most:
        raise TooLarge(f"the report has more than {most:,} {what}", advice=advice)
