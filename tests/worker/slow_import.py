"""An app whose runners need longer for their start than the period of its rate."""

import threading
import time

import zkv

app = zkv.App("slow", timeout_s=30)
PERIOD_S = 1
if app.client.increment("imports") > 2:  # the worker and its runner of coroutines come first
    threading.Event().wait(PERIOD_S)


@app.task
async def other() -> None: ...


@app.task(rate=f"1/{PERIOD_S}s", max_attempts=1)
def paced() -> float:
    return time.monotonic()
