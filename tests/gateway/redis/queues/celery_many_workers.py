"""Runs as many workers of `celery_chord` as its argument says. They are forks of one process, which saves memory."""

import gc
import importlib
import multiprocessing
import sys

from tests.gateway.redis.queues.celery_chord import celery

if __name__ == "__main__":
    for module in ("celery.bin.celery", "celery.apps.worker", "celery.worker.consumer", "kombu.transport.redis"):
        importlib.import_module(module)
    gc.freeze()
    for number in range(int(sys.argv[1])):
        arguments = ["worker", "--pool", "solo", "--prefetch-multiplier", "1", "-n", f"worker{number}", *sys.argv[2:]]
        multiprocessing.get_context("fork").Process(target=celery.worker_main, args=(arguments,)).start()
