"""Continues a trace of OpenTelemetry from `enqueue` into the job.

OpenTelemetry is no dependency. A program that has not imported it has no traces, so it pays nothing here.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib import import_module

from zkv.client.tasks.running_job import RunningJob
from zkv.core.apps.queues.endings import Postpone, error_text


def is_in_use() -> bool:
    """Whether the program has imported OpenTelemetry."""
    return "opentelemetry.trace" in sys.modules


def current_headers() -> dict[str, str]:
    """Return the headers that describe the caller's span and baggage."""
    headers: dict[str, str] = {}
    if is_in_use():
        import_module("opentelemetry.propagate").inject(headers)
    return headers


@contextmanager
def continued(headers: dict[str, str], job: RunningJob) -> Iterator[None]:
    """Run the block in a span for this attempt. Its parent is the span that the headers describe."""
    trace, context = import_module("opentelemetry.trace"), import_module("opentelemetry.context")
    attributes = {
        "messaging.system": "zkv",
        "messaging.operation.type": "process",
        "messaging.destination.name": job.queue,
        "messaging.message.id": job.id,
        "zkv.job.attempt": job.attempt,
    }
    parent = import_module("opentelemetry.propagate").extract(headers)
    span = trace.get_tracer("zkv").start_span(f"process {job.task}", parent, trace.SpanKind.CONSUMER, attributes)
    token = context.attach(trace.set_span_in_context(span, parent))
    try:
        yield
    except BaseException as error:
        if not isinstance(error, Postpone):
            span.set_status(trace.StatusCode.ERROR, error_text(error))
            with suppress(Exception):  # its `__str__` is the user's code
                span.record_exception(error)
        raise
    finally:
        context.detach(token)
        span.end()
