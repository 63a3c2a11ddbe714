"""A Celery application with its broker at REDIS_URL. Each job appends a line to the file DONE_FILE."""

import os
import zlib
from pathlib import Path

from celery import Celery

celery = Celery("counts", broker=os.environ["REDIS_URL"])
celery.conf.update(task_acks_late=True, task_ignore_result=True)


@celery.task(name="record")
def record(number: int, payload: str) -> None:
    """Record the job and the checksum of its payload, outside the store that is tested."""
    with Path(os.environ["DONE_FILE"]).open("a") as done:
        done.write(f"{number} {zlib.crc32(payload.encode())}\n")
