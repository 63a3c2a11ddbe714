"""The lock of the asyncio client, with a client that grants each request."""

import asyncio
import time

import pytest

from tests.gateway.http.fake_client import FakeClient
from zkv.client.locks.aio import AsyncLock


@pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="no clock counts suspended time")
def test_time_of_a_lock_passes_while_the_machine_is_suspended(monkeypatch: pytest.MonkeyPatch) -> None:
    lock = AsyncLock(FakeClient().ask, "job", ttl_s=600, wait_s=0, table="default")  # type: ignore[arg-type]  # a fake
    assert asyncio.run(lock.acquire())
    assert lock.remaining_s > 0
    resumed_ns = time.clock_gettime_ns(time.CLOCK_BOOTTIME) + 600 * 10**9
    monkeypatch.setattr(time, "clock_gettime_ns", lambda clock: resumed_ns)
    assert lock.remaining_s == 0
