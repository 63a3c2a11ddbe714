"""Spans of OpenTelemetry for the calls of a program, by its conventions for databases.

OpenTelemetry is no dependency, and zkv never loads it: a program that has not imported it has no traces.
A span has only names from the program's code. Filters, SQL and the texts of errors can have values, so it has none.
"""

import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import lru_cache
from importlib import import_module
from typing import Any

from zkv.client.tenants.frames import frames_of_task
from zkv.core.client.steps import Steps
from zkv.errors import ZkvError


def is_in_use() -> bool:
    """Whether the program has imported OpenTelemetry."""
    return "opentelemetry.trace" in sys.modules


def is_on() -> bool:
    """Whether the program has set a provider of tracers. It can do that at any time, so each call tests this."""
    if "opentelemetry.trace" not in sys.modules:
        return False
    trace = sys.modules["opentelemetry.trace"]
    provider = getattr(trace, "get_tracer_provider", None)  # another thread may still be importing the module
    return provider is not None and type(provider()) not in (trace.ProxyTracerProvider, trace.NoOpTracerProvider)


@contextmanager
def span(name: str, kind: str, attributes: dict[str, Any], parent: Any = None, *, is_parent: bool) -> Iterator[Any]:
    """Run the block in a span below the context `parent`, or the current one. `kind` names a SpanKind.

    Only a span that `is_parent` becomes the current one. Any other can therefore cover the `yield` of a generator.
    """
    trace, context = import_module("opentelemetry.trace"), import_module("opentelemetry.context")
    started = _tracer_of(trace.get_tracer_provider()).start_span(name, parent, trace.SpanKind[kind], attributes)
    token = context.attach(trace.set_span_in_context(started, parent)) if is_parent else None
    try:
        yield started
    finally:
        if is_parent:
            context.detach(token)
        started.end()


@lru_cache(1)
def _tracer_of(provider: Any) -> Any:
    return provider.get_tracer("zkv")


def set_failed(failed: Any, error: BaseException, description: str | None = None) -> None:
    """Give a span the status of an error, and the error's type."""
    kind = type(error)
    failed.set_attribute("error.type", f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins."))
    failed.set_status(import_module("opentelemetry.trace").StatusCode.ERROR, description)


class TracedCall:
    """Describes a call, with the line that is making it. A cursor keeps it, for the span of each batch."""

    def __init__(self, operation: str, database: str | None = None, collection: str | None = None) -> None:
        self._name = operation if collection is None else f"{operation} {collection}"
        names = {"db.operation.name": operation, "db.namespace": database, "db.collection.name": collection}
        self.attributes: dict[str, Any] = {"db.system.name": "zkv"}
        self.attributes |= {key: name for key, name in names.items() if isinstance(name, str)}
        for frame in frames_of_task():
            if not str(frame.f_globals.get("__name__")).startswith(("zkv.", "contextlib")):
                self.attributes |= {"code.file.path": frame.f_code.co_filename, "code.line.number": frame.f_lineno}
                break

    def span(self) -> AbstractContextManager[Any]:
        """Return the block of a span for requests to the cluster."""
        return self._span("CLIENT")

    def parent_span(self) -> AbstractContextManager[Any]:
        """Return the block of a span that covers code of the program, and is the parent of its spans."""
        return self._span("INTERNAL", is_parent=True)

    def around[T](self, steps: Steps[T]) -> Steps[T]:
        """Return these steps in a span below the caller's, wherever they run."""
        block = self._span("CLIENT", import_module("opentelemetry.context").get_current())

        def traced() -> "Steps[T]":
            with block:
                return (yield from steps)

        return traced()

    @contextmanager
    def _span(self, kind: str, parent: Any = None, *, is_parent: bool = False) -> Iterator[Any]:
        with span(self._name, kind, self.attributes, parent, is_parent=is_parent) as started:
            try:
                yield started
            except Exception as error:
                set_failed(started, error)
                if isinstance(error, ZkvError) and isinstance(code := getattr(error, "code", None), int):
                    started.set_attribute("db.response.status_code", str(code))
                raise
