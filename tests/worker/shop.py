"""The app that the workers of the tests run."""

import asyncio
import logging.config
import os
import re
import signal
import subprocess
import sys

import zkv

app = zkv.App("shop", timeout_s=30)


async def _report_process() -> int:
    return os.getpid()


kinds = [app.task(name=f"kind{number}")(_report_process) for number in range(5)]


@app.task(queue="bulk")
def bulk() -> int:
    return app.client.increment("order")


@app.task(queue="urgent")
def urgent() -> int:
    return bulk()


@app.task
def echo(text: str) -> str:
    return text


@app.task
def meet(jobs: int) -> int:
    if app.client.increment("arrived") == jobs:
        app.client.put("go", "")
    app.client.wait("go", version=0, timeout_s=100)
    return os.getpid()


@app.task(max_attempts=1)
def act(action: str) -> int:
    if action.startswith("fork"):
        if child := os.fork():
            return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        return sys.exit(5) if action == "fork and exit" else -1
    if action == "detach":
        if not (child := os.fork()):
            os.close(2)
            signal.alarm(100)
            signal.pause()
        os.setpgid(child, child)
        app.client.put("child", str(child))
        os._exit(7)
    if action == "log":
        logging.config.dictConfig({"version": 1})
        raise ValueError("title \x1b]0;")
    if action == "spin":  # the child has the worker's output open, so a test sees if it survives
        with subprocess.Popen(["sh", "-c", "sleep 0.2; echo spins >&2; sleep 100"]):
            re.fullmatch("(a+)+b", "a" * 32)
    app.client.close()
    return 0


@app.task(max_attempts=1)
async def act_async(action: str) -> int:
    if action == "exit in a task":
        await asyncio.create_task(asyncio.to_thread(sys.exit, 3))
    if action == "stop the loop":
        asyncio.get_running_loop().stop()
    if action == "wait":
        await app.aio.client.wait("go", version=0, timeout_s=100)
    if action == "crash":
        os._exit(7)
    return act(action)


@app.task(max_attempts=1, time_limit_s=0.1)
async def block() -> None:
    signal.pause()


@app.task(queue="bulk")
def until_urgent() -> None:
    if urgent.using(id="late").enqueue().status().state != "done":
        until_urgent.enqueue()
