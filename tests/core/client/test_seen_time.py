"""The times of a client that several threads use."""

from contextlib import contextmanager

from zkv.core.client.seen_time import SeenTime


def test_time_does_not_go_back_if_another_thread_gets_the_lock_first():
    @contextmanager
    def after_other_thread():
        seen.received = 9
        yield

    seen = SeenTime()
    seen.lock = after_other_thread()
    seen.note(5)
    assert seen.received == 9
