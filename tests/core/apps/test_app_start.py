"""How long an app waits for a cluster that does not answer."""

import pytest

from zkv.client.app import START_WAIT_S
from zkv.core.apps.start import AppStart
from zkv.errors import Unavailable

GUNICORN_TIMEOUT_S = 30
TIMEOUT_S = 5


def test_error_states_the_whole_wait() -> None:
    now_ms = 7_000
    steps = AppStart("shop", 8, lambda: now_ms, lambda: 0.5).steps()
    next(steps)
    now_ms += 5_000
    steps.throw(Unavailable("no success within 5 s"))
    next(steps)
    now_ms += 5_000
    with pytest.raises(Unavailable, match=r"^the app has waited 10\.0 s .*last attempt: no success"):
        steps.throw(Unavailable("no success within 5 s"))


def test_default_wait_with_its_last_attempt_and_a_request_ends_before_gunicorn_kills_the_worker() -> None:
    assert START_WAIT_S + 2 * TIMEOUT_S < GUNICORN_TIMEOUT_S
