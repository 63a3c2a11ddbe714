"""The timer that measures how late an event loop runs."""

from zkv.core.loop_delay import LoopDelay


def run_loop(pause_every_s: float, pause_s: float) -> LoopDelay:
    """Run an idle loop for a minute that stands still for the last `pause_s` of each period."""
    delay, now_s = LoopDelay(), 1_000.0
    end_s = now_s + 60.0
    while now_s < end_s:
        delay.woke(now_s)
        now_s += delay.wait_ms(100, now_s) / 1_000
        phase_s = now_s % pause_every_s
        if phase_s > pause_every_s - pause_s:
            now_s += pause_every_s - phase_s
    return delay


def median_s(delay: LoopDelay) -> float:
    median = delay.latencies.total.quantile(0.5)
    assert median is not None
    return median


def test_free_loop_has_no_delay() -> None:
    assert median_s(run_loop(1.0, 0.0)) <= 0.001


def test_regular_pauses_of_any_period_appear_as_delay() -> None:
    for period_s in (0.02, 0.05, 0.1, 0.25):
        assert median_s(run_loop(period_s, 0.8 * period_s)) > 0.2 * period_s, period_s


def test_wait_ends_when_the_timer_is_due() -> None:
    delay = LoopDelay()
    delay.woke(10.0)
    assert delay.wait_ms(20, 10.0) == 20
    assert 100 <= delay.wait_ms(5_000, 10.0) <= 401
    assert delay.wait_ms(5_000, 11.0) == 0


def test_idle_loop_measures_the_end_of_its_own_wait() -> None:
    delay = LoopDelay()
    delay.woke(10.0)
    delay.postpone(1_000, 10.0)
    delay.woke(11.05)
    assert 0.03 < median_s(delay) < 0.08
