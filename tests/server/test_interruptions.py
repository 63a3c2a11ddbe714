"""A signal to stop and a probe end the wait of a node or coordinator."""

import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.polling import is_readable
from zkv.server.interruptions import Interruptions
from zkv.server.probes import Probes


@pytest.fixture
def interruptions() -> Iterator[Interruptions]:
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}
    interruptions = Interruptions()
    yield interruptions
    for number, handler in handlers.items():
        signal.signal(number, handler)
    interruptions.close()
    interruptions.wake()  # as a probe that arrives during the stop


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_wakes_the_loop_once(interruptions: Interruptions, number: int) -> None:
    interruptions.handle_signals()
    assert not is_readable(interruptions, 0)
    signal.raise_signal(number)
    assert is_readable(interruptions, 0)
    assert interruptions.stopping_since_ms is not None
    interruptions.clear()
    assert not is_readable(interruptions, 0)


def test_a_probe_wakes_the_loop(interruptions: Interruptions) -> None:
    probes = Probes()
    probes.begin(interruptions.wake)
    with ThreadPoolExecutor(1) as threads:
        reason = threads.submit(probes.ask, 30)
        assert is_readable(interruptions, 30)
        probes.answer("busy")
        assert reason.result() == "busy"
