"""The app of the test with kills. All its tasks are transactional."""

import asyncio
import time

import zkv
from tests.cluster.waits import wait_until

app = zkv.App("ledger", timeout_s=30)
LIMIT = 2
TOGETHER = (1_000, 1_002)  # these jobs have one key, and each waits until the other runs


def meet(number: int) -> None:
    with zkv.outside_transaction():
        app.client.put(f"running/{number}", b"1")
    wait_until(lambda: all(app.client.get(f"running/{one}") for one in TOGETHER), "the other job")


@app.task(key=lambda number: number % 2, concurrency=LIMIT, backoff_s=0.05)
async def book(txn: zkv.AsyncTransaction, number: int) -> tuple[int, float, float]:
    """Return when it ran. An attempt that commits has had the job during all that time."""
    began = time.monotonic()
    txn.increment(f"booked/{number}")
    await confirm.using(id=str(number)).within(txn).enqueue(number)
    if number in TOGETHER:
        await asyncio.to_thread(meet, number)
    await asyncio.sleep(0.09)
    return number, began, time.monotonic()


@app.task(backoff_s=0.05)
def confirm(txn: zkv.Transaction, number: int) -> int:
    app.collection("confirmed").within(txn).insert_one({"number": number})
    return number


@app.task(cron="* * * * * *")
async def tick(txn: zkv.AsyncTransaction) -> None:
    job = zkv.current_job()
    if job.attempt == 1:  # a retry is due at another time
        txn.increment(f"tick/{int(job.due.timestamp())}")
