"""A signal can end a report at any point, and the next report is right."""

import signal
import threading
from typing import Any

import pytest

import zkv
from tests.client.reports.invoices import invoices_of, only
from zkv.client.reports import threads
from zkv.client.reports.results import Rows
from zkv.documents.store.following.follower import Follower

pytestmark = pytest.mark.cluster

TOTAL = "SELECT sum(total) FROM invoices"


@pytest.mark.parametrize("kind", [KeyboardInterrupt, TimeoutError])
def test_changes_that_an_interrupt_has_lost_are_loaded_again(
    app: zkv.App, monkeypatch: pytest.MonkeyPatch, kind: type[BaseException]
) -> None:
    def interrupted(*_: Any) -> None:
        raise kind

    invoices = invoices_of(app, a=[1])
    with app.tenant("a"):
        assert only(app.sql(TOTAL)) == 1
        invoices.update_one({}, {"$set": {"total": 7}})
        with monkeypatch.context() as patch:
            patch.setattr(Follower, "_apply", interrupted)
            with pytest.raises(kind):
                app.sql(TOTAL).to_list()
        assert only(app.sql(TOTAL)) == 7


class JobTimeout(Exception):
    pass


def raise_job_timeout(*_: object) -> None:
    raise JobTimeout


@pytest.mark.parametrize(
    ("handler", "kind"), [(signal.default_int_handler, KeyboardInterrupt), (raise_job_timeout, JobTimeout)]
)
def test_exception_of_a_signal_s_handler_ends_a_query(app: zkv.App, monkeypatch, handler, kind) -> None:
    timer, fetch = threading.Timer(0.1, signal.raise_signal, [signal.SIGINT]), Rows.__init__
    invoices_of(app, a=[1])
    earlier = signal.signal(signal.SIGINT, handler)
    with app.tenant("a"):
        try:
            with monkeypatch.context() as patch:
                patch.setattr(threads, "_SIGNALS", [signal.SIGINT])  # pytest has a handler for its time limit
                patch.setattr(Rows, "__init__", lambda *arguments: timer.start() or fetch(*arguments))
                with pytest.raises(kind):
                    app.sql("SELECT sum(hash(range + total)) FROM invoices, range(1e12::BIGINT)").to_list()
        finally:
            signal.signal(signal.SIGINT, earlier)
        assert only(app.sql(TOTAL)) == 1
