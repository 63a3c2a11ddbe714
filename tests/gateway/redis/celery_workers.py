"""Stops a Celery worker."""

import subprocess

STALL_S = 60.0  # without a finished job


def stop(worker: subprocess.Popen[bytes]) -> None:
    """Let the worker acknowledge its last jobs. It returns those that it has not done to the queue."""
    worker.terminate()
    try:
        worker.wait(STALL_S)
    finally:
        worker.kill()
