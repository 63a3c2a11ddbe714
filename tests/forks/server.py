"""The program of a fork server: it imports zkv's modules once, and forks a child for each `python -m zkv ...`.

Its argument is the code that makes the imports. Its stdin is a socket with one request in each packet, and the server
ends when that is closed. A request brings its own pipe for the reply, so callers need no lock.
"""

import gc
import json
import os
import runpy
import socket
import sys
from contextlib import suppress
from typing import Any

_REQUEST_BYTES_MAX = 2**20


def serve() -> bool:
    """Answer requests. Returns True in each child, and False in the server at the end of the requests."""
    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            packet, descriptors, _, _ = socket.recv_fds(requests, _REQUEST_BYTES_MAX, 2)
            if not packet:
                return False
            request = json.loads(packet)
            try:
                if "poll" in request:
                    _reply(descriptors[0], _status_of(request["poll"]))
                elif os.fork() == 0:
                    _become(request, output=descriptors[1])
                    _reply(descriptors[0], os.getpid())
                    return True
            finally:
                for descriptor in descriptors:
                    os.close(descriptor)


def _status_of(pid: int) -> int | None:
    ended, status = os.waitpid(pid, os.WNOHANG)
    return os.waitstatus_to_exitcode(status) if ended else None


def _reply(pipe: int, value: int | None) -> None:
    with suppress(BrokenPipeError):  # the caller was interrupted
        os.write(pipe, json.dumps(value).encode())


def _become(request: dict[str, Any], output: int) -> None:
    """Give this child what a new process would get from `subprocess.Popen`."""
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.setpgid(0, request["group"])
    os.chdir(request["directory"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.orig_argv = request["command"]  # a process repeats it to start its workers, or to start again
    sys.argv = sys.orig_argv[2:]


if __name__ == "__main__":
    if not sys.flags.safe_path:
        sys.path[0] = os.getcwd()  # as under `python -m`
    gc.disable()
    exec(sys.argv[1], {})
    gc.freeze()  # otherwise the first collection of each child would copy all pages
    gc.enable()
    if serve():
        runpy.run_module("zkv", run_name="__main__", alter_sys=True)
